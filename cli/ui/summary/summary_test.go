package summary_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
	"github.com/skep-project/skep/cli/ui/uitest"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// shop returns the healthy shop after an edit.
func shop(edit func(*uitest.Swarm)) func() *uitest.Swarm {
	return func() *uitest.Swarm {
		s := uitest.Healthy()
		edit(s)
		return s
	}
}

func ago(seconds time.Duration) int64 { return uitest.Ago(seconds * time.Second) }

// crashes lets a slot fail twice, and then run since some seconds.
func crashes(runs time.Duration) func() *uitest.Swarm {
	return shop(func(s *uitest.Swarm) {
		s.Replace("shop_web", 1, "w01", taskstate.Failed, ago(runs+10))
		s.Replace("shop_web", 1, "w01", taskstate.Failed, ago(runs+5))
		s.Replace("shop_web", 1, "w01", taskstate.Running, ago(runs))
	})
}

// rotates returns a swarm whose root rotation has had its deadline some seconds ago.
func rotates(overdue time.Duration, behind uint64, named ...*modelv1.RootStraggler) func() *uitest.Swarm {
	return shop(func(s *uitest.Swarm) {
		s.RootRotation = &controlv1.RotationView{Phase: modelv1.RootPhase_ROOT_PHASE_RENEW, Deadline: ago(overdue), Behind: behind, Stragglers: named}
	})
}

// slowCrashes is crashes with tasks that have lived for 25 s.
func slowCrashes(runs time.Duration) func() *uitest.Swarm {
	return shop(func(s *uitest.Swarm) {
		for _, end := range []time.Duration{runs + 35, runs + 5} {
			t := s.Replace("shop_web", 1, "w01", taskstate.Failed, ago(end+25)).Task
			t.RanAt, t.Status.At = t.GetCreatedAt(), ago(end)
		}
		s.Replace("shop_web", 1, "w01", taskstate.Running, ago(runs))
	})
}

// pausedAfterFailure pauses an update of shop_api, whose first new task has failed.
func pausedAfterFailure(oldTaskServes bool) func() *uitest.Swarm {
	return shop(func(s *uitest.Swarm) {
		svc, old := s.Service("shop_api").GetService(), s.Task("shop_api", 1).GetTask()
		svc.Target, svc.Update = 2, &modelv1.UpdateStatus{State: modelv1.UpdateState_UPDATE_STATE_PAUSED, StartedAt: ago(1020)}
		s.Findings["shop_api"] = []*controlv1.Finding{{Cause: "shop_api: update paused: task 4ppy3fqa93kv failed"}}
		status := old.GetStatus()
		s.Replace("shop_api", 1, "w01", taskstate.Failed, ago(1000))
		if oldTaskServes {
			old.Desired, old.DesiredAt, old.Status = taskstate.Running, 0, status
		}
	})
}

const noNetwork = "w02: it gets no tasks with networks: no VXLAN."

func withoutNetwork(swarm func() *uitest.Swarm) func() *uitest.Swarm {
	return func() *uitest.Swarm {
		s := swarm()
		s.Node("w02").Node.Description.NetworkFault = "no VXLAN"
		return s
	}
}

const volumeFault = "volume orders cannot be attached to w01: no pool"

func awaitsVolume(state taskstate.State) func() *uitest.Swarm {
	return shop(func(s *uitest.Swarm) {
		task := s.Replace("shop_orders-db", 1, "w01", state, ago(1)).Task
		task.ClusterVolumes, task.Reason = [][]byte{uitest.ID("orders")}, volumeFault
	})
}

const (
	running = "All services are running."
	nothing = "Nothing is being changed."
	lease   = "If it does not return within 10 s, its tasks start on other nodes."
)

var swarms = []struct {
	name          string
	swarm         func() *uitest.Swarm
	first, second string
}{
	{"empty", uitest.States["empty"], "No services yet.", "Create one: ctl service create --name web nginx"},
	{"healthy", uitest.Healthy, running, nothing},
	{"five minutes without a quorum", uitest.OutOfContact, "No manager with a quorum answers.",
		"Running containers continue. Nothing can be changed and nothing is replaced until a majority of the managers reach each other. " +
			"Start the lost managers again, or run ctl explain on the host of a manager."},
	{"a removed user", uitest.RemovedUser, "The managers refuse your access.", "Reason: user ops was removed from the swarm. Hint: ask an admin to create the user again."},
	{"another refusal of a manager without a quorum", func() *uitest.Swarm {
		s := uitest.NoAnswer()
		s.Managers[1].Err = rpc.Refuse(rpc.Errorf(errdefs.ErrUnavailable, "out of contact for 6m0s"), "bring managers back")
		return s
	}, "No manager with a quorum answers.",
		"tcp://m1:2377: connection refused. tcp://m2:2377: out of contact for 6m0s. tcp://m3:2377: connection refused. Run ctl explain on the host of a manager."},
	{"an ended login", shop(func(s *uitest.Swarm) {
		for _, m := range s.Managers {
			m.Err = rpc.RefuseEndedLogin(ca.UserIdentity{Name: "dev.1r4cw85b"})
		}
	}), "Your login has ended.", "Run ctl login, and this page continues."},
	{"a root rotation that waits", rotates(-60, 2, &modelv1.RootStraggler{Name: "w01"}, &modelv1.RootStraggler{User: []byte{1}, Name: "anna"}),
		running, nothing + " The root rotation waits for node w01 and user anna."},
	{"an overdue root rotation, for a viewer", rotates(60, 3, &modelv1.RootStraggler{Name: "w01"}),
		running, nothing + " The root rotation waits for node w01. It waits for 2 more; ctl swarm ca lists them. Its deadline has passed."},
	{"a root rotation that waits only for users, for a viewer", rotates(-60, 1), running, nothing + " The root rotation waits for 1 user."},
	{"no answer", uitest.NoAnswer, "No manager answers.", "tcp://m1:2377: connection refused. tcp://m2:2377: connection refused. tcp://m3:2377: connection refused."},
	{"no leader", uitest.NoLeader, "The swarm has no leader.", "Running containers continue. Nothing can be changed and nothing is replaced until 2 of the 3 managers reach each other."},

	{"a silent manager", uitest.Silent, "m1 does not answer.", lease},
	{"a manager that a new leader has not reached yet", shop(func(s *uitest.Swarm) { s.Lose("m2", 100*time.Millisecond) }), running, nothing},
	{"a manager that only its agent reaches", shop(func(s *uitest.Swarm) {
		m := s.Node("m2").Manager
		m.Reachability, m.UnreachableSince = controlv1.ManagerStatus_REACHABILITY_UNREACHABLE, ago(60)
	}), "m2 does not answer.", "The other managers do not reach its manager, but its tasks run."},
	{"an agent that changes its manager", shop(func(s *uitest.Swarm) { s.Lose("w01", 3*time.Second) }), running, nothing},
	{"a silent worker", shop(func(s *uitest.Swarm) { s.Lose("w01", 4*time.Second) }), "w01 does not answer.", lease},
	{"a worker below the floor", shop(func(s *uitest.Swarm) {
		s.Lose("w01", 9*time.Second)
		s.Node("w01").Node.Description.FeatureLevel = featurelevel.Floor - 1
	}), "w01 does not answer.", "Its tasks are not replaced until you upgrade or remove the node. " +
		"w01: the managers refuse its version 1.0, and cannot see or change its containers. Next, on that host: sh install.sh."},
	{"a swarm below the floor", shop(func(s *uitest.Swarm) { s.FeatureLevel = featurelevel.Floor - 1 }), "The feature level of the swarm is too low for this version.",
		"Nodes and tasks can be out of date, and exclusive services can have stopped. Run ctl info on the host of a manager."},
	{"a recovery", uitest.Down, "m1 is down.", "3 of its 5 tasks are running again on other nodes. shop_orders-db.1 and shop_web.10 follow by themselves."},
	{"a recovery without room", func() *uitest.Swarm {
		s := uitest.Down()
		s.Replace("shop_orders-db", 1, "", taskstate.Pending, ago(1)).Task.Reason = "no suitable node"
		return s
	}, "m1 is down.", "3 of its 5 tasks are running again on other nodes. shop_web.10 follows by itself. shop_orders-db.1 cannot start yet. 1 service needs attention."},
	{"a complete recovery", func() *uitest.Swarm {
		s := uitest.Down()
		s.Task("shop_web", 10).Task.Status = &modelv1.TaskStatus{State: taskstate.Running, At: ago(1)}
		s.Replace("shop_orders-db", 1, "w01", taskstate.Running, ago(0))
		return s
	}, "m1 is down.", "All its 5 tasks run on other nodes, after 12.0 s."},
	{"a new loss beside an old one", shop(func(s *uitest.Swarm) { s.Lose("w01", time.Hour); s.Lose("w02", 5*time.Second) }), "w02 does not answer.", lease + " w01 is down."},
	{"a drained node that is off", shop(func(s *uitest.Swarm) {
		s.AddNode("old").Node.Spec.Availability = modelv1.Availability_AVAILABILITY_DRAIN
		s.Lose("old", time.Hour)
	}), running, nothing + " The last node failure was that of old, at 13:31 UTC."},

	{"a failing task", uitest.Failing, "shop_web fails on w06.", "shop_web.5: task: non-zero exit (78)."},
	{"a crash loop while it runs", crashes(9), "shop_web fails on w01.", "shop_web.1: runs again after: non-zero exit (78)."},
	{"a crash loop that has ended", crashes(10), running, "shop_web.1 runs again after a failure at 14:31 UTC."},
	{"a slow crash loop", slowCrashes(49), "shop_web fails on w01.", "shop_web.1: runs again after: non-zero exit (78)."},
	{"a slow crash loop that has ended long ago", slowCrashes(601), running, nothing},
	{"tasks that were lost with their hosts", shop(func(s *uitest.Swarm) {
		s.Replace("shop_web", 1, "w01", taskstate.Failed, ago(40)).Task.Status.At = ago(15)
		s.Replace("shop_web", 1, "w02", taskstate.Failed, ago(20)).Task.Status.At = ago(1)
		s.Replace("shop_web", 1, "w03", taskstate.Running, ago(5))
	}), running, nothing},
	{"a program that ends", shop(func(s *uitest.Swarm) { s.Replace("shop_web", 1, "w01", taskstate.Complete, ago(1)) }), "shop_web fails on w01.", "shop_web.1: its program has ended."},
	{"a paused update", shop(func(s *uitest.Swarm) {
		s.Service("shop_api").Service.Update = &modelv1.UpdateStatus{State: modelv1.UpdateState_UPDATE_STATE_PAUSED}
		s.Findings["shop_api"] = []*controlv1.Finding{{Cause: "shop_api: update paused after a failure"}}
	}), running, "shop_api: update paused after a failure."},
	{"a paused update whose old task serves", pausedAfterFailure(true), running, "The update of shop_api is paused, because shop_api.1 failed on w01: non-zero exit (78)."},
	{"a paused update that has left a slot empty", pausedAfterFailure(false), "shop_api has a paused update.",
		"The update of shop_api is paused, because shop_api.1 failed on w01: non-zero exit (78)."},
	{"a failed job", shop(func(s *uitest.Swarm) {
		s.Service("shop_report").Service.Job.Runs[0].State = modelv1.JobRunState_JOB_RUN_STATE_TIMED_OUT
		s.Findings["shop_report"] = []*controlv1.Finding{{Cause: "shop_report: run 212 has missed its deadline"}}
	}), "shop_report has failed in its last run.", "shop_report: run 212 has missed its deadline."},
	{"two troubles", uitest.Large, "2 of 400 services need attention.", "team7_worker.3: non-zero exit (78). team12_index.10: no suitable node among 240 (240 lack memory)."},

	{"a service without a running task", shop(func(s *uitest.Swarm) { s.Replace("shop_orders-db", 1, "w01", taskstate.Preparing, ago(1)) }), "shop_orders-db is starting.", "1 task is starting."},
	{"a new task without its volume", awaitsVolume(taskstate.Preparing), "shop_orders-db waits for its volume.", "shop_orders-db.1: " + volumeFault + "."},
	{"a successor without its volume", awaitsVolume(taskstate.Ready), "shop_orders-db waits for its volume.", "shop_orders-db.1: " + volumeFault + "."},
	{"an update", shop(func(s *uitest.Swarm) {
		s.Service("shop_api").Service.Update = &modelv1.UpdateStatus{State: modelv1.UpdateState_UPDATE_STATE_UPDATING}
	}), running, "shop_api is being updated."},
	{"a clock", uitest.Clock, running, "w06: its clock is 3s ahead of the swarm's clock. Next, on that host: timedatectl."},
	{"a critical fault beside a warning", withoutNetwork(uitest.Clock), noNetwork, "Next: ctl node inspect --pretty w02. 1 more node has a fault."},
	{"a critical fault does not hide a failing service", withoutNetwork(crashes(9)), noNetwork,
		"Next: ctl node inspect --pretty w02. shop_web fails on w01. shop_web.1: runs again after: non-zero exit (78)."},
	{"a lost node does not hide a critical fault", withoutNetwork(uitest.Silent), "m1 does not answer.", lease + " " + noNetwork + " Next: ctl node inspect --pretty w02."},
	{"a full disk and an old certificate", shop(func(s *uitest.Swarm) {
		s.Node("w01").Node.Status.Conditions = []*modelv1.NodeCondition{{Type: modelv1.NodeConditionType_NODE_CONDITION_TYPE_DISK_PRESSURE}}
		s.Node("w02").Node.Current = &modelv1.Certificate{IssuedAt: ago(91), NotAfter: ago(-9)}
	}), running, "w01: it gets no new tasks, because it has a full disk. Next, on that host: ctl image prune. 1 more node has a fault."},
}

func TestTheFirstLineNamesTheWorstThing(t *testing.T) {
	for _, c := range swarms {
		synctest.Test(t, func(t *testing.T) {
			s, err := state.Read(t.Context(), c.swarm().List)
			if err != nil {
				t.Fatal(err)
			}
			if got := summary.Swarm(s); got.First != c.first || got.Second != c.second {
				t.Errorf("%s: got\n%s\n%s\nwant\n%s\n%s", c.name, got.First, got.Second, c.first, c.second)
			}
		})
	}
}

func TestValuesAreShort(t *testing.T) {
	for _, c := range [][2]string{
		{summary.Number(999), "999"}, {summary.Number(1234567), "1,234,567"}, {summary.Count(1, "task"), "1 task"},
		{summary.List([]string{"a", "b", "c", "d"}), "a, b, c and d"}, {summary.List([]string{"a", "b", "c", "d", "e"}), "a, b, c and 2 more"},
		{summary.Age(59 * time.Second), "50 s"}, {summary.Age(47 * time.Hour), "47 h"}, {summary.Age(15 * 24 * time.Hour), "2 weeks"},
		{summary.Bytes(999_600_000), "1.0 GB"}, {summary.Bytes(420e6), "420 MB"},
		{summary.Version("registry:5000/web:1.2@sha256:abc"), "1.2"}, {summary.Version("registry:5000/web@sha256:0123456789abcdef"), "0123456789ab"},
	} {
		if c[0] != c[1] {
			t.Errorf("got %q, want %q", c[0], c[1])
		}
	}
}

func TestASingleTaskIsNotCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		swarm := uitest.New(1, 0)
		swarm.AddService("shop_crash", "1.0", 1)
		swarm.Replace("shop_crash", 1, "m1", taskstate.Starting, ago(1))
		s, err := state.Read(t.Context(), swarm.List)
		if err != nil {
			t.Fatal(err)
		}
		for _, got := range []string{summary.Service(s.Services[0]), summary.Stack(s.Stacks[0]), summary.Node(s, s.Nodes[0], false)} {
			if !strings.HasSuffix(got, "Its task does not run.") {
				t.Errorf("got %q, want it to end with: Its task does not run.", got)
			}
		}
	})
}
