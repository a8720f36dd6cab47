package control

import (
	"slices"
	"testing"
	"testing/synctest"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTheRevisionToWhichASlotCanReturnIsInUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		node := proto.CloneOf(w.Snapshot().Node(swarmtest.Num(1)))
		node.Description.WireguardKey = []byte("key")
		w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: node.GetId(), Description: node.GetDescription(), Status: node.GetStatus()}}})
		req := swarmtest.Web()
		req.Spec.Mode = &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 1}}
		x := w.Create(req)
		for _, image := range []string{"web:2", "web:3"} { // the second update overtakes the first
			w.Settle(nil)
			if err := w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.Template.Container.Image = image }); err != nil {
				t.Fatal(err)
			}
		}
		w.Settle(swarmtest.Ends(taskstate.Starting, ""))
		used := lookup.UsedRevisions(w.Snapshot(), w.Snapshot().Service(x))
		w.Settle(func(task *store.Task) *modelv1.TaskStatus {
			if task.Revision == 3 {
				return &modelv1.TaskStatus{State: taskstate.Rejected}
			}
			return &modelv1.TaskStatus{State: taskstate.Running}
		})
		for task := range w.Snapshot().TasksByService(x) {
			if !task.Terminal() && !slices.Contains(used, task.Revision) {
				t.Errorf("slot %d has returned to revision %d, want one of those in use: %v", task.Slot, task.Revision, used)
			}
		}
	})
}
