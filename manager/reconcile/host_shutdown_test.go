package reconcile

import (
	"testing"
	"testing/synctest"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A host that shuts down keeps each task until it ends, and gets no new ones.
func TestHostShutdownReplacesTasksAsTheyEnd(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		onFailure := func(s *modelv1.Service, _ *modelv1.TaskTemplate) {
			s.Spec.Restart.Condition = modelv1.RestartCondition_RESTART_CONDITION_ON_FAILURE
		}
		tc.create(1, 3, onFailure)
		tc.create(2, 0, func(s *modelv1.Service, tmpl *modelv1.TaskTemplate) {
			onFailure(s, tmpl)
			s.Spec.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
		})
		f.settle(synctest.Wait)
		here := func(t *store.Task) bool { return running(t) && t.Node == nodeID(0) }
		announce := func(farewell modelv1.Farewell) {
			tc.write(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: nodeID(0).Bytes(), Status: &modelv1.NodeStatus{
				State: modelv1.NodeState_NODE_STATE_READY, Farewell: farewell,
			}}}})
			f.settle(synctest.Wait)
		}

		announce(modelv1.Farewell_FAREWELL_HOST_DOWN)
		tc.wantTasks(1, "running on the host that shuts down", tc.tasks(1, here))
		tc.wantTasks(1, "of the global service running on the host that shuts down", tc.tasks(2, here))
		tc.scale(1, 9)
		f.settle(synctest.Wait)
		tc.wantTasks(9, "running", tc.tasks(1, running))
		tc.wantTasks(1, "running on the host after scaling up", tc.tasks(1, here))

		for _, task := range append(tc.tasks(1, here), tc.tasks(2, here)...) {
			tc.report(task, taskstate.Orphaned)
		}
		f.settle(synctest.Wait)
		tc.wantTasks(9, "running after the host's tasks ended", tc.tasks(1, running))
		tc.wantTasks(0, "on the host after its tasks ended", append(tc.tasks(1, here), tc.tasks(2, here)...))

		announce(modelv1.Farewell_FAREWELL_UNSPECIFIED)
		tc.wantTasks(1, "of the global service running after the host returned", tc.tasks(2, here))
	})
}
