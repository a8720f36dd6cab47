package summary_test

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
	"github.com/skep-project/skep/cli/ui/uitest"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/sickness"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestASickNodeAndItsSlotShowTheCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := state.Read(t.Context(), shop(func(s *uitest.Swarm) {
			task, status := s.Replace("shop_web", 1, "w01", taskstate.Running, ago(600)).GetTask(), s.Node("w01").GetNode().GetStatus()
			status.UnresponsiveTasks = []*modelv1.UnresponsiveTask{{Task: task.GetId(), Cause: sickness.Disk, ProgramEnded: true}}
			status.Conditions = []*modelv1.NodeCondition{
				{Type: modelv1.NodeConditionType_NODE_CONDITION_TYPE_ASSIGNMENTS_BEHIND}, {Type: modelv1.NodeConditionType_NODE_CONDITION_TYPE_DISK_UNRESPONSIVE},
			}
		})().List)
		if err != nil {
			t.Fatal(err)
		}
		slot := s.Services[slices.IndexFunc(s.Services, func(s *state.Service) bool { return s.Name == "shop_web" })].Slots[0]
		if got, want := summary.Slot(slot), "its program has ended, and its node w01 has a disk that does not answer"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
		codes := summary.Names(slot.Node.FaultsWhilePresent(), func(f nodefault.Fault) string { return string(f.Code) })
		if want := []string{"tasks_unresponsive", "disk_unresponsive"}; !slices.Equal(codes, want) {
			t.Errorf("got the faults %v, want %v", codes, want)
		}
	})
}
