package cli_test

import (
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
)

func TestAMinimumStaysUntilItIsRemoved(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	service := func(line string) clitest.Result { return clitest.Run(t, s, strings.Fields("service "+line)...) }
	const create = "create -d --no-resolve-image --name db --replicas 3 --min-available 2 alpine"
	for _, tt := range []struct {
		line string
		want bool
	}{{create, true}, {"scale -d db=5", true}, {"update -d --env-add A=1 db", true}, {"update -d --min-available 0 db", false}} {
		if r := service(tt.line); r.Code != 0 {
			t.Fatalf("%s: %s", tt.line, r.Err)
		}
		json, pretty := service("inspect db").Out, strings.Join(strings.Fields(service("inspect --pretty db").Out), " ")
		if strings.Contains(json, `"MinAvailable": 2`) != tt.want || strings.Contains(pretty, "Min Available: 2") != tt.want {
			t.Errorf("%s: got %s and %s, want the minimum: %t", tt.line, json, pretty, tt.want)
		}
	}
	check(t, service("create -d --no-resolve-image --mode global --min-available 1 alpine"), 2, "", "--min-available: want --mode replicated")
	check(t, service("update --min-available half db"), 2, "", "--min-available")
}

func TestAMinimumOf0DiffersFromTheDefault(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	service := func(line string) clitest.Result { return clitest.Run(t, s, strings.Fields("service "+line)...) }
	for _, tt := range []struct {
		line string
		want bool
	}{{"create -d --no-resolve-image --name db --replicas 3 alpine", false}, {"update -d --min-available 0 db", true}, {"update -d --min-available default db", false}} {
		if r := service(tt.line); r.Code != 0 {
			t.Fatalf("%s: %s", tt.line, r.Err)
		}
		json, pretty := service("inspect db").Out, strings.Join(strings.Fields(service("inspect --pretty db").Out), " ")
		if strings.Contains(json, `"MinAvailable": 0`) != tt.want || strings.Contains(pretty, "Min Available: 0") != tt.want {
			t.Errorf("%s: got %s and %s, want a minimum of 0: %t", tt.line, json, pretty, tt.want)
		}
	}
}

func TestADrainNamesTheLastTaskThatItsDeadlineHasStopped(t *testing.T) {
	t.Parallel()
	s, task := drainingSwarm()
	task.Blocked = "it is the last one"
	s.TasksListed = func() {
		if s.NodeTaskLists > 1 {
			task.Task.Desired, task.Task.DesiredAt, task.MustLeave, task.Blocked = taskstate.Shutdown, s.Nodes[0].Node.GetLeaveBy(), false, ""
		}
	}
	check(t, updateDev01(t, s, "--availability drain"), 0, "dev01\n", "web.1 keeps running, because it is the last one", "stopped at the deadline")
}

func TestADrainFailsAtItsTimeoutWhileAMinimumKeepsATask(t *testing.T) {
	t.Parallel()
	s, task := drainingSwarm()
	s.SoftDeadline, task.Blocked = true, "it is needed"
	r := updateDev01(t, s, "--availability drain --timeout 3s")
	check(t, r, 1, "", "warning: web.1 keeps running, because it is needed",
		"gave up after 3s waiting for 1 task to leave node dev01: web.1; web.1 keeps running, because it is needed")
	if got := strings.Count(r.Err, "warning: web.1 keeps"); got != 1 || s.NodeUpdate.GetForce() {
		t.Errorf("%d warnings for the request %v, want one and no force", got, s.NodeUpdate)
	}

	task.Blocked, task.Task.Desired = "", taskstate.Shutdown
	check(t, updateDev01(t, s, "--availability drain --timeout 3s --force"), 0, "dev01\n", "all tasks are being stopped")
	if !s.NodeUpdate.GetForce() {
		t.Errorf("sent %v, want force", s.NodeUpdate)
	}
}

func TestADrainWithASoftDeadlineDoesNotSucceedWithoutAnAnswer(t *testing.T) {
	t.Parallel()
	s, _ := drainingSwarm()
	s.SoftDeadline, s.Fail["ListTasks"] = true, []error{rpc.Errorf(errdefs.ErrInternal, "it broke")}
	check(t, updateDev01(t, s, "--availability drain --deadline 0 --timeout 3s"), 1, "", "gave up after 3s")
}

func TestADrainDoesNotSucceedWhileAMinimumThatIsNewerThanItsRequestKeepsATask(t *testing.T) {
	t.Parallel()
	s, task := drainingSwarm()
	task.Blocked = "it is needed"
	check(t, updateDev01(t, s, "--availability drain --timeout 3s"), 1, "", "gave up after 3s")
}

func TestForceWaitsForTheTasksOfAnEarlierDrain(t *testing.T) {
	t.Parallel()
	s, task := drainingSwarm()
	check(t, updateDev01(t, s, "--availability drain --detach"), 0, "dev01\n")
	task.Task.Desired = taskstate.Shutdown
	check(t, updateDev01(t, s, "--force --timeout 3s"), 0, "dev01\n", "no longer waiting for 1 task")
}
