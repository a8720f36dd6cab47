package cli_test

import (
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// drainingSwarm returns a swarm at level 4 in which web.1 must leave dev01, and that task.
func drainingSwarm() (*clitest.Swarm, *controlv1.TaskView) {
	s := clitest.ThreeManagers()
	s.Add(&modelv1.ServiceSpec{Name: "web", Mode: &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 2}}},
		&modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "web"}})
	s.Nodes[0].Node.LeaveBy, s.Tasks[0].MustLeave = clitest.Ago(-time.Minute), true
	return s, s.Tasks[0]
}

func updateDev01(t *testing.T, s *clitest.Swarm, flags string) clitest.Result {
	t.Helper()
	return clitest.Run(t, s, strings.Fields("node update dev01 "+flags)...)
}

func TestNodeUpdateSendsItsDeadline(t *testing.T) {
	t.Parallel()
	for flags, want := range map[string]time.Duration{
		"--availability drain":                               2 * time.Minute,
		"--label-rm disk":                                    2 * time.Minute,
		"--role worker":                                      2 * time.Minute,
		"--availability drain --timeout 40s":                 40 * time.Second,
		"--availability drain --timeout 1h":                  2 * time.Minute,
		"--availability drain --deadline 1h":                 time.Hour,
		"--availability drain --deadline 0":                  0,
		"--availability drain --deadline never --timeout 1m": -1,
	} {
		s, _ := drainingSwarm()
		check(t, updateDev01(t, s, "--detach "+flags), 0, "dev01\n")
		if q := s.NodeUpdate; q.Deadline == nil || time.Duration(q.GetDeadline()) != want || s.NodeTaskLists > 0 {
			t.Errorf("%s: sent %v and called %v, want the deadline %v and no wait", flags, q, s.Calls, want)
		}
	}
	s, _ := drainingSwarm()
	check(t, clitest.Run(t, s, "node", "promote", "dev10"), 0, "promoted")
	if got := time.Duration(s.NodeUpdate.GetDeadline()); got != 2*time.Minute {
		t.Errorf("a promotion has the deadline %v, want 2m", got)
	}
}

func TestNodeUpdateRefusesADeadlineThatCannotApply(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	for _, text := range []string{"soon", "-1s", "169h"} {
		check(t, updateDev01(t, s, "--availability drain --deadline="+text), 2, "", "or never")
	}
	check(t, updateDev01(t, s, "--deadline 1m"), 2, "", "repeat it: ctl node update --availability drain --deadline TIME dev01")
	if s.NodeUpdate != nil {
		t.Errorf("sent %v", s.NodeUpdate)
	}
	check(t, updateDev01(t, s, "--availability drain --deadline 0"), 0, "dev01\n")
	check(t, updateDev01(t, s, "--availability drain"), 0, "dev01\n")
}

func TestNodeUpdateWaitsUntilTheTasksHaveLeft(t *testing.T) {
	t.Parallel()
	for _, flags := range []string{"--availability drain", "--label-rm disk"} {
		s, task := drainingSwarm()
		s.Fail["ListTasks"] = []error{rpc.Errorf(errdefs.ErrInternal, "it broke")}
		s.TasksListed = func() {
			switch s.NodeTaskLists {
			case 1:
				task.Task.Desired, task.Task.DesiredAt = taskstate.Shutdown, clitest.Ago(0)
			case 3:
				task.MustLeave = false
			}
		}
		if r := updateDev01(t, s, flags); r.Code != 0 || r.Out != "dev01\n" || r.Err != "" || s.NodeTaskLists != 5 {
			t.Errorf("%s: %+v after %d lists, want a quiet success after 5", flags, r, s.NodeTaskLists)
		}
	}
}

func TestNodeUpdateDoesNotWaitForAnEarlierDrain(t *testing.T) {
	t.Parallel()
	s, _ := drainingSwarm()
	s.Nodes[0].Node.Spec.Availability = modelv1.Availability_AVAILABILITY_DRAIN
	if check(t, updateDev01(t, s, "--label-add rack=1 --timeout 5s"), 0, "dev01\n"); s.NodeTaskLists > 0 {
		t.Errorf("called %v, want no wait", s.Calls)
	}
	s, _ = drainingSwarm()
	s.Nodes[0].Node.LeaveBy = math.MaxInt64
	if check(t, updateDev01(t, s, "--label-add rack=1 --timeout 5s"), 0, "dev01\n"); s.NodeTaskLists > 0 {
		t.Errorf("called %v after another label without a deadline, want no wait", s.Calls)
	}
}

func TestADrainWaitsForASilentNodeOnlyUntilItsTasksAreStopped(t *testing.T) {
	t.Parallel()
	s, task := drainingSwarm()
	task.UnknownSince = clitest.Ago(time.Second)
	s.TasksListed = func() { task.Task.Desired = taskstate.Shutdown }
	check(t, updateDev01(t, s, "--availability drain"), 0, "dev01\n", "node dev01 does not answer, so these tasks can still run there: web.1")
	if s.NodeTaskLists != 2 {
		t.Errorf("%d lists, want 2", s.NodeTaskLists)
	}
}

func TestADrainNamesTheTasksThatItsDeadlineHasStopped(t *testing.T) {
	t.Parallel()
	s, task := drainingSwarm()
	s.TasksListed = func() {
		task.Task.Desired, task.Task.DesiredAt, task.MustLeave = taskstate.Shutdown, s.Nodes[0].Node.GetLeaveBy(), false
	}
	check(t, updateDev01(t, s, "--availability drain"), 0, "dev01\n", "stopped at the deadline, before a successor took over: web.1")
}

func TestADrainNamesAFailedSuccessorOnceAndEndsWithTheServicesThatAreDown(t *testing.T) {
	t.Parallel()
	s, old := drainingSwarm()
	next := s.Tasks[1].Task
	next.Slot, next.Role, next.Desired = 1, modelv1.TaskRole_TASK_ROLE_HELD, taskstate.Ready
	next.CreatedIndex = math.MaxUint32
	next.Status = &modelv1.TaskStatus{State: taskstate.Rejected, Error: "no such image"}
	s.TasksListed = func() {
		switch s.NodeTaskLists {
		case 20:
			old.Task.Desired, old.Task.DesiredAt = taskstate.Shutdown, s.Nodes[0].Node.GetLeaveBy()
		case 22:
			s.Tasks = s.Tasks[len(s.Tasks)-1:] // the history is full
		}
	}
	r := updateDev01(t, s, "--availability drain")
	want := []string{"the successor of web.1 has failed on node dev02: no such image", "before a successor took over: web.1", "service web is down"}
	if r.Code != 0 || !slices.EqualFunc(slices.Collect(strings.Lines(r.Err)), want, strings.Contains) {
		t.Errorf("got %+v, want a success with the warnings %q", r, want)
	}
}

func TestADrainFailsAtItsTimeoutOnlyWithoutADeadline(t *testing.T) {
	t.Parallel()
	s, _ := drainingSwarm()
	check(t, updateDev01(t, s, "--availability drain --timeout 3s"), 0, "dev01\n", "all tasks are being stopped, no longer waiting for 1 task to leave node dev01: web.1")
	check(t, updateDev01(t, s, "--availability drain --deadline never --timeout 3s"), 1, "",
		"gave up after 3s waiting for 1 task to leave node dev01: web.1", "ctl explain dev01")
}

func TestADrainSucceedsAfterItsDeadlineAlsoIfNoManagerAnswers(t *testing.T) {
	t.Parallel()
	s, _ := drainingSwarm()
	s.Fail["ListTasks"] = []error{rpc.Errorf(errdefs.ErrInternal, "it broke")}
	check(t, updateDev01(t, s, "--availability drain --deadline 0"), 0, "dev01\n", "no longer waiting for the tasks to leave node dev01", "it broke")
}

func TestSwarmUpdateSetsTheDeadlineOfDrains(t *testing.T) {
	t.Parallel()
	s, _ := drainingSwarm()
	check(t, clitest.Run(t, s, "swarm", "update", "--drain-deadline", "soon"), 2, "", "or never")
	for _, text := range []string{"1m30s", "never"} {
		check(t, clitest.Run(t, s, "swarm", "update", "--drain-deadline", text), 0, "Swarm updated.\n")
		check(t, clitest.Run(t, s, "swarm", "update", "--task-history-limit", "3"), 0, "Swarm updated.\n")
		check(t, clitest.Run(t, s, "info"), 0, "Drain Deadline: "+text+"\n")
	}
}

func TestADrainDoesNotCallAServiceDownWhoseNextTaskIsAboutToStart(t *testing.T) {
	t.Parallel()
	s, old := drainingSwarm()
	next := s.Tasks[1].Task
	next.Slot, next.Status = 1, &modelv1.TaskStatus{State: taskstate.Assigned}
	old.Task.Desired = taskstate.Shutdown
	s.TasksListed = func() { old.Task.Status, old.MustLeave = &modelv1.TaskStatus{State: taskstate.Shutdown}, false }
	if r := updateDev01(t, s, "--availability drain --deadline 0"); r.Code != 0 || !strings.Contains(r.Err, "web has no running task yet, one is starting") {
		t.Errorf("got %+v, want a success that names the start", r)
	}
}
