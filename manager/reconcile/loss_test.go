package reconcile

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAnUpdateKeepsTheLastTaskUntilALostOneIsReplaced(t *testing.T) {
	for _, how := range []string{"shutdown", "down", "crash"} {
		t.Run(how, func(t *testing.T) {
			runCluster(t, 2, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
				tc.createLike(2, nil)
				f.settleFor(time.Minute)
				f.hang = func(*store.Task) bool { return true }
				tc.edit(1, &modelv1.TaskTemplate{Force: 1}, nil)
				f.settleFor(time.Second)
				other := tc.tasks(1, running)[1]
				switch how {
				case "shutdown":
					tc.report(other, taskstate.Orphaned)
				case "crash":
					tc.report(other, taskstate.Failed)
				default:
					f.loseNode(int(other.Node[15]))
				}
				f.settleFor(10 * time.Second)
				f.hang = func(t *store.Task) bool { return t.Slot == other.Slot }
				f.wantAlwaysRunning(1, 20*time.Second)
				f.hang = nil
				f.settleFor(time.Minute)
				tc.wantTasks(2, "updated", tc.tasks(1, runsRevision(2)))
			})
		})
	}
}

func TestASlowStartOnANodeThatWasDownBlocksNoGlobalUpdate(t *testing.T) {
	runCluster(t, 3, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(1, 0, func(s *modelv1.Service, _ *modelv1.TaskTemplate) { makeGlobal(s) })
		f.settleFor(time.Minute)
		f.loseNode(0)
		f.settleFor(time.Minute)
		f.hang = onNode(0, wanted)
		f.up[0] = true
		tc.setNodeState(0, modelv1.NodeState_NODE_STATE_READY)
		f.settleFor(time.Minute)
		tc.setAvailability(0, modelv1.Availability_AVAILABILITY_PAUSE)
		tc.edit(1, &modelv1.TaskTemplate{Force: 1}, nil)
		f.settleFor(time.Hour)
		tc.wantTasks(2, "updated", tc.tasks(1, runsRevision(2)))
	})
}

func TestASlowReplacementOfALostTaskBlocksNoDrain(t *testing.T) {
	const (
		down         = "its node is down"
		exclusive    = "its service is exclusive"
		held         = "it has a held successor"
		lostAtLevel3 = "it is lost before the feature level rises"
		fromLevel3   = "it is from feature level 3, and its host shuts down"
	)
	for how, level := range map[string]uint32{down: featurelevel.Floor, exclusive: featurelevel.Floor, held: featurelevel.Floor, lostAtLevel3: 3, fromLevel3: 3} {
		t.Run(how, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tc := newTestClusterAt(t, level)
				for n := range 4 {
					tc.node(n, nil)
				}
				f := newFakeAgents(tc, 4, nil)
				defer tc.start()()
				raise := func() {
					tc.write(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: &modelv1.Cluster{Id: idN(1, 1).Bytes(), FeatureLevel: featurelevel.Floor}}})
					tc.edit(1, nil, func(s *modelv1.Service) { s.Spec.Update.NoPrepare = false })
				}
				tc.setAvailability(2, modelv1.Availability_AVAILABILITY_PAUSE)
				tc.setAvailability(3, modelv1.Availability_AVAILABILITY_PAUSE)
				tc.create(1, 3, func(s *modelv1.Service, _ *modelv1.TaskTemplate) {
					s.Spec.Exclusive, s.Spec.Update.NoPrepare = how == exclusive, level < featurelevel.Floor
				})
				f.settleFor(time.Minute)
				if how == fromLevel3 {
					tc.edit(1, &modelv1.TaskTemplate{Force: 1}, nil)
					f.settleFor(time.Minute)
					raise()
				}
				tc.wantTasks(2, "on the first node", tc.tasks(1, onNode(0, running)))
				lost := tc.tasks(1, onNode(1, running))[0]
				tc.setAvailability(2, modelv1.Availability_AVAILABILITY_ACTIVE)
				tc.setAvailability(3, modelv1.Availability_AVAILABILITY_ACTIVE)
				f.hang = func(t *store.Task) bool { return t.Slot == lost.Slot }
				if how == held {
					tc.drainForEver(1)
					f.settleFor(time.Second)
				}
				if how == fromLevel3 {
					tc.report(lost, taskstate.Orphaned)
				} else {
					f.loseNode(1)
				}
				f.settleFor(time.Minute)
				if how == exclusive {
					tc.endLeases(&logv1.LeaseEnded{Node: nodeID(1).Bytes()})
				}
				if how == lostAtLevel3 {
					raise()
				}
				f.settleFor(time.Second)
				tc.drainFor(0, 2*time.Minute)
				f.wantAlwaysRunning(1, 3*time.Minute)
			})
		})
	}
}

func TestADrainKeepsItsPaceIfItsNodeIsSilentForAMoment(t *testing.T) {
	runCluster(t, 2, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createOnFirstNode(f, 3, monitoring(5*time.Second))
		f.hang = func(*store.Task) bool { return true }
		tc.drainFor(0, 2*time.Minute)
		f.settleFor(5 * time.Second)
		f.up[0], f.hang = false, nil
		tc.setNodeState(0, modelv1.NodeState_NODE_STATE_UNKNOWN)
		f.settleFor(5 * time.Second)
		f.up[0] = true
		tc.setNodeState(0, modelv1.NodeState_NODE_STATE_READY)
		f.wantAlwaysRunning(2, time.Minute)
		tc.wantTasks(3, "moved", tc.tasks(1, onNode(1, running)))
	})
}

func TestAnUpdateKeepsTheLastTaskWhileTheNodeOfTheOtherIsSilent(t *testing.T) {
	runCluster(t, 2, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		tc.createLike(2, nil)
		f.settleFor(time.Minute)
		other := int(tc.tasks(1, running)[1].Node[15])
		f.up[other] = false
		tc.setNodeState(other, modelv1.NodeState_NODE_STATE_UNKNOWN)
		tc.edit(1, &modelv1.TaskTemplate{Force: 1}, nil)
		f.settleFor(5 * time.Second)
		tc.wantTasks(1, "of the old version on the node that works", tc.tasks(1, onNode(1-other, runsRevision(1))))
		f.loseNode(other)
		f.wantAlwaysRunning(1, time.Minute)
		tc.wantTasks(2, "updated", tc.tasks(1, runsRevision(2)))
	})
}
