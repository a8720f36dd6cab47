package router

import (
	"testing"

	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/internal/id"
)

func TestAContainerWhoseTaskHasLeftIsDisconnectedOnce(t *testing.T) {
	t.Parallel()
	s, tasks := networktest.Example()
	attached, with := map[id.ID]bool{networktest.TaskID(tasks[0]): true}, networktest.Parse(t, s.StateOf(1))
	s.Tasks = s.Tasks[1:]
	without := networktest.Parse(t, s.StateOf(1))
	for name, tt := range map[string]struct {
		last *plan.Basis
		want int
	}{
		"the task has just left":     {&plan.Basis{State: with, Attached: attached, HadTeams: true}, 1},
		"it has left before":         {&plan.Basis{State: without, Attached: attached, HadTeams: true}, 0},
		"the last update has failed": {nil, 1},
		"the namespace is new":       {&plan.Basis{State: without, HadTeams: true}, 1},
		"the first team is new":      {&plan.Basis{State: without, Attached: attached}, 1},
	} {
		if got := newlyUnknown(Target{State: without, Attached: attached}, tt.last); len(got) != tt.want {
			t.Errorf("%s: %d containers are disconnected, want %d", name, len(got), tt.want)
		}
	}
}
