package reconcile

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func (tc *testCluster) createExclusive(n int) {
	tc.create(n, 1, func(s *modelv1.Service, _ *modelv1.TaskTemplate) { s.Spec.Exclusive = true })
}

func (tc *testCluster) endLeases(op *logv1.LeaseEnded) {
	tc.write(&logv1.Operation{Op: &logv1.Operation_LeaseEnded{LeaseEnded: op}})
}

func TestAnExclusiveSlotFollowsTheLeasesOfItsNode(t *testing.T) {
	runCluster(t, 2, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createExclusive(1)
		f.settle(synctest.Wait)
		first := tc.tasks(1, running)
		tc.wantTasks(1, "running", first)
		lost := 0
		if first[0].Node == nodeID(1) {
			lost = 1
		}
		f.up[lost] = false
		tc.setNodeState(lost, modelv1.NodeState_NODE_STATE_DOWN)
		f.settle(synctest.Wait)
		time.Sleep(48 * time.Hour) // far longer than an ordinary task of a lost node is kept
		f.settle(synctest.Wait)
		tc.wantTasks(1, "known", tc.tasks(1, func(*store.Task) bool { return true }))
		tc.endLeases(&logv1.LeaseEnded{Node: nodeID(lost).Bytes()})
		f.settle(synctest.Wait)
		next := tc.tasks(1, running)
		tc.wantTasks(1, "running after the leases ended", next)
		if len(next) == 1 && (next[0].Node == nodeID(lost) || next[0].CreatedIndex <= first[0].CreatedIndex) {
			t.Errorf("the successor is on node %v with fencing token %d, want the other node and more than %d", next[0].Node, next[0].CreatedIndex, first[0].CreatedIndex)
		}
	})
}

func TestAnExclusiveServiceWaitsAfterARestore(t *testing.T) {
	runCluster(t, 1, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		put := func(history string) uint64 {
			c := &modelv1.Cluster{Id: idN(1, 1).Bytes(), FeatureLevel: featurelevel.Floor, History: []byte(history)}
			tc.write(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: c}})
			return tc.store.Snapshot().Cluster().GetMeta().GetVersion()
		}
		put("first")
		version := put("second")
		tc.createExclusive(1)
		tc.create(2, 1, nil)
		f.settle(synctest.Wait)
		tc.wantTasks(0, "running", tc.tasks(1, running))
		tc.wantTasks(1, "of an ordinary service running", tc.tasks(2, running))
		for _, task := range tc.tasks(1, wanted) {
			if task.Reason == "" {
				t.Error("the pending task has no reason")
			}
		}
		tc.endLeases(&logv1.LeaseEnded{ClusterVersion: version})
		f.settle(synctest.Wait)
		tc.wantTasks(1, "running after the former leases ended", tc.tasks(1, running))
	})
}
