package reconcile

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/sickness"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/testenv"
	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// tryRevision gives service 0 a new revision with n canaries.
func (tc *testCluster) tryRevision(n uint64) { tc.tryTemplate(&modelv1.TaskTemplate{}, n) }

func (tc *testCluster) tryTemplate(template *modelv1.TaskTemplate, n uint64) {
	svc := proto.CloneOf(tc.store.Snapshot().Service(serviceID(0)))
	r := &modelv1.Revision{Service: svc.GetId(), Number: svc.GetLastRevision() + 1, Template: template}
	orchestrate.Revise(svc, r.GetNumber(), time.Now().UnixNano())
	orchestrate.SetCanaries(svc, n)
	tc.write(&logv1.Operation{Op: &logv1.Operation_PutRevision{PutRevision: r}}, &logv1.Operation{Op: &logv1.Operation_PutService{PutService: svc}})
}

func runsNewRevision(t *store.Task) bool { return running(t) && t.Revision != 1 }

func TestACanarySurvivesItsHostAndIsRolledBackAfterALateFailure(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.create(0, 6, func(s *modelv1.Service, _ *modelv1.TaskTemplate) {
			s.Spec.Update.FailureAction, s.Spec.Update.MaxFailureRatio = modelv1.FailureAction_FAILURE_ACTION_ROLLBACK, 0.5
		})
		f.settleFor(time.Minute)
		tc.tryRevision(1)
		f.settleFor(time.Minute)
		first := tc.tasks(0, runsNewRevision)[0]
		host := int(first.Node[15])
		f.up[host] = false
		tc.setNodeState(host, modelv1.NodeState_NODE_STATE_DOWN)
		f.settleFor(time.Minute)
		f.up[host] = true
		tc.setNodeState(host, modelv1.NodeState_NODE_STATE_READY)
		tc.report(first, taskstate.Failed)
		time.Sleep(5 * time.Hour)
		f.settleFor(time.Minute)
		next := tc.tasks(0, runsNewRevision)
		if svc := tc.store.Snapshot().Service(serviceID(0)); len(next) != 1 || next[0].Slot != first.Slot || !rollout.Of(svc).AwaitsPromotion {
			t.Fatalf("got %d canaries, want one that waits in slot %d: %v", len(next), first.Slot, svc)
		}
		tc.report(next[0], taskstate.Failed)
		f.settleFor(time.Minute)
		tc.wantTasks(0, "of the failed revision", tc.tasks(0, runsNewRevision))
		tc.wantTasks(6, "running", tc.tasks(0, running))
	})
}

func TestNoHistoryGivesANewRevisionToMoreSlotsThanTheCanaries(t *testing.T) {
	t.Parallel()
	seeds := uint64(60)
	if testenv.IsLong() {
		seeds = 1500
	}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { newCanarySim(t, seed).run() })
		})
	}
}

// A canarySim has one service, whose updates all have n canaries.
type canarySim struct {
	*sim
	n uint64
}

func newCanarySim(t *testing.T, seed uint64) canarySim {
	s := canarySim{&sim{testCluster: newTestCluster(t), rng: rand.New(rand.NewPCG(seed, 1))}, 1 + seed%2}
	cluster := proto.CloneOf(s.store.Snapshot().Cluster())
	cluster.Spec = &modelv1.ClusterSpec{TaskHistory: 1}
	s.write(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: cluster}})
	for n := range simNodes {
		s.node(n, nil)
	}
	s.fleet = newFakeAgents(s.testCluster, simNodes, s.rng)
	s.create(0, 5, func(svc *modelv1.Service, template *modelv1.TaskTemplate) {
		mode := svc.GetSpec().GetMode()
		s.randomService(svc, template)
		svc.Spec.Mode, svc.Spec.Exclusive, svc.Spec.Update.NoPrepare = mode, s.rng.IntN(4) == 0, s.rng.IntN(4) == 0
	})
	s.stop = s.start()
	s.fleet.settleFor(10 * time.Second)
	return s
}

func (s canarySim) run() {
	s.before = s.interfere
	s.fleet.reject = func(t *store.Task) bool { return !s.noFaults && t.CreatedIndex%7 == 0 }
	for range 300 {
		switch draw := s.draw(); {
		case draw < 6:
			time.Sleep(time.Duration(2*draw) * time.Second)
		case draw == 6: // another leader continues
			s.stop()
			s.stop = s.start()
		default:
			s.acting.Lock()
			s.change()
			s.acting.Unlock()
		}
		synctest.Wait()
		s.checkLimit()
	}
	s.endFaults()
	s.fleet.settleFor(2 * time.Minute)
	s.tryRevision(s.n)
	s.wantUpdated(s.n)
	s.edit(0, nil, func(svc *modelv1.Service) { orchestrate.SetCanaries(svc, 0) })
	s.wantUpdated(0)
	s.stop()
}

// interfere runs between a plan and its commit, so it also checks the result of each commit.
func (s canarySim) interfere() error {
	s.acting.Lock()
	defer s.acting.Unlock()
	if s.noFaults {
		return nil
	}
	s.checkLimit()
	switch s.rng.IntN(12) {
	case 0:
		return errRefused
	case 1:
		return errResponseLost
	case 2, 3:
		s.change()
	}
	return nil
}

func (s canarySim) change() {
	now := time.Now().UnixNano()
	switch s.rng.IntN(24) {
	case 0:
		s.tryRevision(s.n)
	case 1:
		s.edit(0, nil, func(svc *modelv1.Service) { _ = orchestrate.RollBack(svc, now) }) // there may be no previous revision
	case 2:
		s.edit(0, nil, func(svc *modelv1.Service) { orchestrate.Resume(svc, now) })
	case 3:
		s.scale(0, s.rng.Uint64N(8))
	case 4:
		s.balance(0)
	case 5, 6, 7, 8, 9, 10, 11:
		s.changeNode(s.rng.IntN(simNodes))
	default:
		s.fleet.step()
	}
}

func (s canarySim) changeNode(n int) {
	switch draw := s.rng.IntN(8); {
	case draw < 3:
		s.fleet.up[n] = true
		s.setNodeState(n, modelv1.NodeState_NODE_STATE_READY)
		s.node(n, func(n *modelv1.Node) { n.Spec.Availability = modelv1.Availability_AVAILABILITY_ACTIVE })
	case !s.fleet.up[n]:
		s.setNodeState(n, modelv1.NodeState_NODE_STATE_DOWN)
		s.endLeases(&logv1.LeaseEnded{Node: nodeID(n).Bytes()})
	case draw == 3:
		s.fleet.up[n] = false
		s.setNodeState(n, modelv1.NodeState_NODE_STATE_UNKNOWN)
	case draw == 4:
		var stuck []*modelv1.UnresponsiveTask
		for _, t := range s.tasks(0, onNode(n, wanted)) {
			stuck = append(stuck, &modelv1.UnresponsiveTask{Task: t.ID.Bytes(), Cause: sickness.Container, Stuck: true, ProgramEnded: s.rng.IntN(2) == 0})
		}
		s.fleet.up[n] = false
		s.setUnresponsive(n, stuck...)
	case draw == 5:
		s.node(n, func(n *modelv1.Node) {
			n.Spec.Availability, n.LeaveBy = modelv1.Availability(1+s.rng.IntN(3)), time.Now().Add(time.Duration(s.rng.IntN(2))*time.Minute).UnixNano()
		})
	default:
		for _, t := range s.tasks(0, onNode(n, running)) {
			s.report(t, taskstate.Failed)
		}
	}
}

func (s canarySim) checkLimit() {
	slots := make(map[uint64]uint64)
	for _, t := range s.tasks(0, wanted) {
		if t.Revision != 1 {
			slots[t.Slot] = t.Revision
		}
	}
	if svc := s.store.Snapshot().Service(serviceID(0)); (uint64(len(slots)) > s.n || svc.GetCurrent() != 1) && !s.t.Failed() {
		s.t.Errorf("the slots %v have left revision 1, want at most %d: %v", slots, s.n, svc)
	}
}

// wantUpdated checks that the service settles with a number of canaries, or for 0 with a completed update.
func (s canarySim) wantUpdated(canaries uint64) {
	s.fleet.settleFor(2 * time.Minute)
	svc := s.store.Snapshot().Service(serviceID(0))
	all := svc.GetSpec().GetReplicated().GetReplicas()
	s.wantTasks(int(all), "running", s.tasks(0, running))
	s.wantTasks(int(min(all, cmp.Or(canaries, all))), "of the target revision", s.tasks(0, func(t *store.Task) bool { return running(t) && t.Revision == svc.GetTarget() }))
	if r, waits := rollout.Of(svc), canaries > 0; r.AwaitsPromotion != waits || r.InProgress != waits || r.Paused {
		s.t.Errorf("got the update %v, want one with %d canaries that has settled", svc.GetUpdate(), canaries)
	}
}
