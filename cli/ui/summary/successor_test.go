package summary_test

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
	"github.com/skep-project/skep/cli/ui/uitest"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestASlotRunsWhileItsSuccessorDoesNot(t *testing.T) {
	for _, tt := range []struct {
		state   taskstate.State
		node    string
		want    string
		trouble state.Trouble
	}{
		{taskstate.Preparing, "w01", "running; w01 prepares its successor", state.NoTrouble},
		{taskstate.Pending, "", "running; its successor waits: no suitable node", state.TaskWaits},
		{taskstate.Rejected, "w01", "running", state.NoTrouble},
	} {
		synctest.Test(t, func(t *testing.T) {
			s, err := state.Read(t.Context(), shop(func(s *uitest.Swarm) {
				next := s.AddTask(s.Service("shop_web"), 1, nil, tt.state, ago(5))
				if next.Task.Role = modelv1.TaskRole_TASK_ROLE_HELD; !taskstate.Terminal(tt.state) {
					next.Task.Desired = taskstate.Ready
				}
				if next.Task.Reason = "no suitable node"; tt.node != "" {
					next.Task.Node, next.NodeName, next.Task.Reason = s.Node(tt.node).GetNode().GetId(), tt.node, ""
				}
			})().List)
			if err != nil {
				t.Fatal(err)
			}
			web := s.Services[slices.IndexFunc(s.Services, func(s *state.Service) bool { return s.Name == "shop_web" })]
			if got := summary.Slot(web.Slots[0]); got != tt.want || web.Up() != web.Wanted() || web.Trouble != tt.trouble {
				t.Errorf("%v: got %q, %d tasks up and trouble %v; want %q, all and %v", tt.state, got, web.Up(), web.Trouble, tt.want, tt.trouble)
			}
		})
	}
}
