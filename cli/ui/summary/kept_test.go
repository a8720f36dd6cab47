package summary_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
	"github.com/skep-project/skep/cli/ui/uitest"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAKeptTaskIsNotSaidToFollowByItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const reason = "volume db is on w01, which is down for about a minute"
		swarm := uitest.New(1, 1)
		task := swarm.AddTask(swarm.AddService("db", "17", 0), 1, swarm.Nodes[1], taskstate.Running, uitest.Ago(time.Hour))
		swarm.Service("db").Desired = 1
		swarm.Lose(task.GetNodeName(), time.Minute)
		task.Task.Desired, task.Task.Reason = taskstate.Running, reason
		s, err := state.Read(t.Context(), swarm.List)
		if err != nil {
			t.Fatal(err)
		}
		slot := s.Services[0].Slots[0]
		if got := summary.Slot(slot); got != reason || slot.Runs() {
			t.Errorf("the slot runs: %v, and shows %q; want a wait because %q", slot.Runs(), got, reason)
		}
		if got := summary.Node(s, slot.Node, false); !strings.HasSuffix(got, "db.1 cannot start yet.") {
			t.Errorf("the node shows %q, want that db.1 cannot start", got)
		}
	})
}

func TestASlotOnANodeThatIsDownShowsWhyItsSuccessorWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const reason = "no suitable node"
		swarm := uitest.New(1, 1)
		web := swarm.AddService("web", "1", 0)
		old := swarm.AddTask(web, 1, swarm.Nodes[1], taskstate.Running, uitest.Ago(time.Hour))
		web.Desired = 1
		swarm.Lose(old.GetNodeName(), time.Minute)
		next := swarm.Replace("web", 1, "", taskstate.Pending, uitest.Ago(time.Second)).GetTask()
		old.Task.Desired, old.Task.Role = taskstate.Running, modelv1.TaskRole_TASK_ROLE_INCUMBENT
		next.Desired, next.Role, next.Reason = taskstate.Ready, modelv1.TaskRole_TASK_ROLE_HELD, reason
		s, err := state.Read(t.Context(), swarm.List)
		if err != nil {
			t.Fatal(err)
		}
		if got := summary.Slot(s.Services[0].Slots[0]); got != reason {
			t.Errorf("the slot shows %q, want %q", got, reason)
		}
	})
}
