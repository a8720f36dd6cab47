package cli_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// withTaskOnDev01 runs a test on a swarm in which web.1 runs on dev01. Its successor can only go to dev03. args has the flags, the image and
// the program of web.
func withTaskOnDev01(t *testing.T, args string, test func(s *clitest.Swarm)) {
	t.Helper()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		crowdDev01(s, "--name web "+args)
		test(s)
	})
}

const drainDev01 = "node update dev01 --availability drain"

// lastNodeUpdate returns the last request that changes a node.
func lastNodeUpdate(s *clitest.Swarm) *controlv1.UpdateNodeRequest {
	sent := clitest.Requests[*controlv1.UpdateNodeRequest](s)
	if len(sent) == 0 {
		return nil
	}
	return sent[len(sent)-1]
}

func TestNodeUpdateSendsItsDeadline(t *testing.T) {
	t.Parallel()
	withTaskOnDev01(t, "alpine stubborn", func(s *clitest.Swarm) {
		for flags, want := range map[string]time.Duration{
			"--availability drain":                               2 * time.Minute,
			"--label-rm disk":                                    2 * time.Minute,
			"--role manager":                                     2 * time.Minute,
			"--availability drain --timeout 40s":                 40 * time.Second,
			"--availability drain --timeout 1h":                  2 * time.Minute,
			"--availability drain --deadline 1h":                 time.Hour,
			"--availability drain --deadline 0":                  0,
			"--availability drain --deadline never --timeout 1m": -1,
		} {
			r := s.Want("node update dev01 --detach "+flags, 0)
			if q := lastNodeUpdate(s); q.Deadline == nil || time.Duration(q.GetDeadline()) != want || r.Took > 0 {
				t.Errorf("%s: sent %v and got %v, want the deadline %v and no wait", flags, q, r, want)
			}
		}
		s.Ctl("node promote --detach dev02")
		if got := time.Duration(lastNodeUpdate(s).GetDeadline()); got != 2*time.Minute {
			t.Errorf("a promotion has the deadline %v, want 2m", got)
		}
	})
}

func TestNodeUpdateRefusesADeadlineThatCannotApply(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		for _, text := range []string{"soon", "-1s", "169h"} {
			s.Want("node update dev01 --availability drain --deadline="+text, 2, "or never")
		}
		s.Want("node update dev01 --deadline 1m", 2, "repeat it: ctl node update --availability drain --deadline TIME dev01")
		if q := lastNodeUpdate(s); q != nil {
			t.Errorf("sent %v", q)
		}
		check(t, s.RunLine("node update dev01 --availability drain --deadline 0"), 0, "dev01\n")
		check(t, s.RunLine("node update dev01 --availability drain"), 0, "dev01\n")
	})
}

func TestNodeUpdateWaitsUntilTheTasksHaveLeft(t *testing.T) {
	t.Parallel()
	for _, flags := range []string{"--availability drain", "--label-add disk=slow"} {
		withTaskOnDev01(t, "--constraint node.labels.disk!=slow alpine", func(s *clitest.Swarm) {
			s.Fail("ListTasks", rpc.Errorf(errdefs.ErrInternal, "it broke"))
			if r := s.Want("node update dev01 "+flags, 0); r.Out != "dev01\n" || r.Err != "" {
				t.Errorf("%s: want a quiet success, got %v", flags, r)
			}
			for task := range s.Snapshot().Tasks() {
				if task.Node == swarmtest.Num(1) && !task.Terminal() {
					t.Errorf("%s: a task on dev01 is still %v", flags, task.Observed)
				}
			}
		})
	}
}

func TestNodeUpdateDoesNotWaitForAnEarlierDrain(t *testing.T) {
	t.Parallel()
	for _, earlier := range []string{"--availability drain", "--label-add disk=slow --deadline never"} {
		withTaskOnDev01(t, "--constraint node.labels.disk!=slow alpine stubborn", func(s *clitest.Swarm) {
			s.Ctl("node update dev01 --detach " + earlier)
			if r := s.Want("node update dev01 --label-add rack=1 --timeout 5s", 0); r.Took > 0 {
				t.Errorf("after %s: want no wait, got %v", earlier, r)
			}
		})
	}
}

func TestADrainWaitsForASilentNodeOnlyUntilItsTasksAreStopped(t *testing.T) {
	t.Parallel()
	withTaskOnDev01(t, "alpine", func(s *clitest.Swarm) {
		s.Silence(1)
		since := time.Now().UnixNano()
		time.AfterFunc(10*time.Second, func() { s.MarkDown(1, since) })
		r := s.Want(drainDev01, 0, "node dev01 does not answer, so these tasks can still run there: web.1")
		if r.Took > time.Minute {
			t.Errorf("want no wait for the deadline, got %v", r)
		}
	})
}

func TestADrainNamesTheTasksThatItsDeadlineHasStopped(t *testing.T) {
	t.Parallel()
	withTaskOnDev01(t, "--update-order start-first alpine hang-on-3", func(s *clitest.Swarm) {
		s.Want(drainDev01+" --deadline 3s", 0, "stopped at the deadline, before a successor took over: web.1")
	})
}

func TestADrainNamesAFailedSuccessorOnceAndEndsWithTheServicesThatAreDown(t *testing.T) {
	t.Parallel()
	withTaskOnDev01(t, "alpine missing-on-3", func(s *clitest.Swarm) {
		s.Ctl("swarm update --task-history-limit 1") // so the managers delete web.1 as soon as it has stopped
		r := s.Want(drainDev01+" --deadline 12s", 0)
		want := []string{"the successor of web.1 has failed on node dev03: no such image", "before a successor took over: web.1", "service web is down"}
		if !slices.EqualFunc(slices.Collect(strings.Lines(r.Err)), want, strings.Contains) {
			t.Errorf("want the warnings %q, got %v", want, r)
		}
	})
}

func TestADrainFailsAtItsTimeoutOnlyWithoutADeadline(t *testing.T) {
	t.Parallel()
	withTaskOnDev01(t, "alpine stubborn", func(s *clitest.Swarm) {
		s.Want(drainDev01+" --deadline never --timeout 3s", 1, "gave up after 3s waiting for 1 task to leave node dev01: web.1", "ctl explain dev01")
		s.Want(drainDev01+" --timeout 3s", 0, "all tasks are being stopped, no longer waiting for 1 task to leave node dev01: web.1")
	})
}

func TestADrainSucceedsAfterItsDeadlineAlsoIfNoManagerAnswers(t *testing.T) {
	t.Parallel()
	withTaskOnDev01(t, "alpine", func(s *clitest.Swarm) {
		s.Fail("ListTasks", rpc.Errorf(errdefs.ErrInternal, "it broke"))
		s.Want(drainDev01+" --deadline 0", 0, "no longer waiting for the tasks to leave node dev01", "it broke")
	})
}

func TestSwarmUpdateSetsTheDeadlineOfDrains(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Want("swarm update --drain-deadline soon", 2, "or never")
		for _, text := range []string{"1m30s", "never"} {
			check(t, s.RunArgs("swarm", "update", "--drain-deadline", text), 0, "Swarm updated.\n")
			check(t, s.RunLine("swarm update --task-history-limit 3"), 0, "Swarm updated.\n")
			check(t, s.RunLine("info"), 0, "Drain Deadline: "+text+"\n")
		}
	})
}

func TestADrainDoesNotCallAServiceDownWhoseNextTaskIsAboutToStart(t *testing.T) {
	t.Parallel()
	withTaskOnDev01(t, "alpine hang-on-3", func(s *clitest.Swarm) {
		s.Want(drainDev01+" --deadline 0", 0, "web has no running task yet, one is starting")
	})
}

func TestADrainNamesAReplacementThatFailsAfterItHasTakenOver(t *testing.T) {
	t.Parallel()
	withTaskOnDev01(t, "--update-order start-first --stop-grace-period 4s alpine stubborn crash-on-3", func(s *clitest.Swarm) {
		s.Want(drainDev01, 0, "the successor of web.1 has failed on node dev03")
	})
}
