package reconcile

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TestServicesConvergeUnderFaults runs a cluster with random faults from a seed. Its log
// refuses proposals, causes conflicts and loses answers. The test checks the safety
// invariants after each step, and the desired state at the end.
func TestServicesConvergeUnderFaults(t *testing.T) {
	t.Parallel()
	for seed := range uint64(40) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { simulate(t, seed) })
		})
	}
}

const simNodes, simServices = 6, 3

// simPortServices is the number of services, after the first simServices, that publish the same
// host port. Each has simPortReplicas tasks, so that all of them have a node in the end.
const simPortServices, simPortReplicas = 2, 2

// simPinnedService is the number of the service with a pinned volume for each of its tasks.
const simPinnedService, simPinnedReplicas = simServices + simPortServices, 2

// sim is the state of one simulation.
type sim struct {
	*testCluster
	fleet    *fakeAgents
	rng      *rand.Rand
	stop     func()
	noFaults bool

	acting sync.Mutex // held during each change to the cluster; guards the fields above
	// lost contains the tasks whose node was down, or had a condition before they
	// started. Such a task may have a successor while it runs.
	lost map[id.ID]bool
}

func simulate(t *testing.T, seed uint64) {
	s := &sim{testCluster: newTestCluster(t), lost: make(map[id.ID]bool), rng: rand.New(rand.NewPCG(seed, 0))}
	for n := range simNodes {
		s.node(n, func(n *modelv1.Node) { n.Spec.Labels = map[string]string{"zone": fmt.Sprint(s.rng.IntN(3))} })
	}
	s.network(1, "10.0.1.0/27") // 29 addresses, so some tasks wait for one
	s.network(2, "10.0.2.0/24")
	s.fleet = newFakeAgents(s.testCluster, simNodes, s.rng)
	for n := range simServices {
		s.create(n, uint64(s.rng.IntN(8)), s.randomService)
	}
	for n := range simPortServices {
		s.create(simServices+n, simPortReplicas, func(_ *modelv1.Service, t *modelv1.TaskTemplate) { t.HostPorts = portTemplate(0).GetHostPorts() })
	}
	s.createPinned(simPinnedService, simPinnedReplicas, "db-{{.Task.Slot}}")
	s.before = s.injectFault
	s.fleet.reject = func(t *store.Task) bool { return !s.noFaults && t.CreatedIndex%7 == 0 }
	s.stop = s.start()
	for range 300 {
		switch draw := s.draw(); draw {
		case 0, 1, 2, 3:
			time.Sleep(time.Duration(2*draw) * time.Second)
		case 4: // another leader continues
			s.stop()
			s.stop = s.start()
		default:
			s.acting.Lock()
			s.randomChange()
			s.acting.Unlock()
		}
		synctest.Wait() // while the loop runs, only interfere changes the cluster
		s.check()
	}
	s.endFaults()
	for range 30 {
		s.fleet.settle(synctest.Wait)
		time.Sleep(20 * time.Second)
		s.check()
	}
	s.checkConverged()
	s.stop()
}

// simTemplate returns a template with networks that depend on force.
func simTemplate(force uint64) *modelv1.TaskTemplate {
	t := inNetworks([][]int{nil, {1}, {2}, {2, 1}}[force%4]...)
	t.Force = force
	return t
}

// portTemplate returns a template with a host port.
func portTemplate(force uint64) *modelv1.TaskTemplate {
	return &modelv1.TaskTemplate{Force: force, HostPorts: []*modelv1.PublishedPort{{Published: 80, Target: 80}}}
}

func (s *sim) randomService(svc *modelv1.Service, t *modelv1.TaskTemplate) {
	t.Networks = simTemplate(uint64(svc.GetId()[15])).GetNetworks()
	svc.Spec.Update.Parallelism, svc.Spec.MayStopLastTask = uint64(s.rng.IntN(3)), svc.GetId()[15]%2 == 1
	if s.rng.IntN(3) == 0 {
		svc.Spec.Update.Order = modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST
	}
	if s.rng.IntN(4) == 0 {
		svc.Spec.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
	}
	svc.Spec.Restart.Condition = []modelv1.RestartCondition{modelv1.RestartCondition_RESTART_CONDITION_ANY,
		modelv1.RestartCondition_RESTART_CONDITION_ON_FAILURE}[s.rng.IntN(2)]
	svc.Spec.Update.Wait = modelv1.UpdateWait(s.rng.IntN(3))
	svc.Spec.Update.Delay = int64(s.rng.IntN(2)) * int64(time.Second)
	svc.Spec.Update.FailureAction = modelv1.FailureAction(s.rng.IntN(4))
	svc.Spec.Update.MaxFailureRatio = float64(s.rng.IntN(2)) / 3
	svc.Spec.Rollback = &modelv1.UpdateConfig{Parallelism: 1, FailureAction: modelv1.FailureAction_FAILURE_ACTION_CONTINUE}
	if s.rng.IntN(2) == 0 {
		t.Placement = &modelv1.Placement{Spread: []string{"node.labels.zone"}, MaxReplicasPerNode: 3}
	}
}

// draw returns a random number that selects the next action.
func (s *sim) draw() int {
	s.acting.Lock()
	defer s.acting.Unlock()
	return s.rng.IntN(48)
}

// injectFault runs between a plan and its commit. It refuses the proposal, loses its answer
// or changes the cluster, at random.
func (s *sim) injectFault() error {
	s.acting.Lock()
	defer s.acting.Unlock()
	if s.noFaults {
		return nil
	}
	switch s.rng.IntN(12) {
	case 0:
		return errRefused
	case 3:
		return errResponseLost
	case 1: // the operator changes an object that the units expect
		s.scale(s.rng.IntN(simServices), uint64(s.rng.IntN(8)))
	case 2:
		s.randomChange()
	}
	return nil
}

// markUnstarted adds the tasks that have not started on nodes with a condition to lost.
func (s *sim) markUnstarted() {
	snap := s.store.Snapshot()
	for t := range snap.Tasks() {
		if t.Observed < taskstate.Starting && len(snap.Node(t.Node).GetStatus().GetConditions()) > 0 {
			s.lost[t.ID] = true
		}
	}
}

// randomChange makes one random change to the cluster.
func (s *sim) randomChange() {
	s.markUnstarted()
	defer s.markUnstarted()
	n := s.rng.IntN(simNodes)
	switch s.rng.IntN(16) {
	case 0:
		s.fleet.up[n] = false
		s.setNodeState(n, modelv1.NodeState_NODE_STATE_UNKNOWN)
	case 1:
		if !s.fleet.up[n] {
			s.setNodeState(n, modelv1.NodeState_NODE_STATE_DOWN)
			for t := range s.store.Snapshot().TasksByNode(nodeID(n)) {
				s.lost[t.ID] = true
			}
		}
	case 2, 3:
		s.fleet.up[n] = true
		s.setNodeState(n, modelv1.NodeState_NODE_STATE_READY)
	case 4:
		a := modelv1.Availability(1 + s.rng.IntN(3))
		s.node(n, func(n *modelv1.Node) {
			n.Spec.Availability, n.LeaveBy = a, time.Now().Add(time.Duration(s.rng.IntN(3))*time.Minute).UnixNano()
		})
	case 5:
		s.scale(s.rng.IntN(simServices), uint64(s.rng.IntN(8)))
	case 6:
		force := s.rng.Uint64()
		s.edit(s.rng.IntN(simServices), simTemplate(force), nil)
		s.edit(simServices+int(force%simPortServices), portTemplate(force), nil)
		s.edit(simPinnedService, pinnedTemplate(force, "db-{{.Task.Slot}}"), nil)
	case 7:
		for _, t := range s.tasks(s.rng.IntN(simServices), running) {
			if s.fleet.up[int(t.Node[15])] && s.rng.IntN(3) == 0 {
				s.report(t, taskstate.Failed)
			}
		}
	case 8, 9:
		if s.fleet.up[n] {
			s.setCondition(n, modelv1.NodeConditionType_NODE_CONDITION_TYPE_DISK_PRESSURE)
		}
	case 10:
		s.balance(s.rng.IntN(simServices))
	default:
		s.fleet.step()
	}
}

// check verifies the safety invariants.
func (s *sim) check() {
	s.t.Helper()
	s.markUnstarted()
	s.checkPinned()
	snap := s.store.Snapshot()
	type place struct {
		service id.ID
		slot    uint64
		node    id.ID // only for a global service
	}
	may := make(map[place]*store.Task) // the task of the slot that may be running on a usable node
	ports := make(map[id.ID]*store.Task)
	for t := range snap.Tasks() {
		if t.Held() { // it has never started
			continue
		}
		if !t.Terminal() && !t.Node.IsZero() && len(snap.Revision(t.Service, t.Revision).GetTemplate().GetHostPorts()) > 0 {
			if other := ports[t.Node]; other != nil {
				s.t.Fatalf("two tasks of a node have the same port: %+v and %+v", t, other)
			}
			ports[t.Node] = t
		}
		if want := s.templateNetworks(t.Service, t.Revision); !t.Node.IsZero() && !slices.Equal(networksOf(t.Attachments), want) {
			s.t.Fatalf("task has addresses in the networks %v, want %v: %+v", networksOf(t.Attachments), want, t)
		}
		if t.Terminal() || t.Node.IsZero() || snap.Node(t.Node).GetStatus().GetState() != modelv1.NodeState_NODE_STATE_READY {
			continue
		}
		at := place{service: t.Service, slot: t.Slot}
		if t.Slot == 0 {
			at.node = t.Node
		}
		other := may[at]
		may[at] = t
		if snap.Service(t.Service).GetSpec().GetUpdate().GetOrder() == modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST {
			continue // two tasks are correct there
		}
		if other == nil || s.lost[t.ID] || s.lost[other.ID] {
			continue
		}
		inNetworks := len(t.Attachments) > 0 && len(other.Attachments) > 0
		if inNetworks && t.Slot != 0 && !snap.Service(t.Service).GetSpec().GetMayStopLastTask() {
			continue // the successor of the last available task starts first
		}
		s.t.Fatalf("slot %d has two tasks that may be running: %+v and %+v", t.Slot, t, other)
	}
}

// templateNetworks returns the numbers of the networks of a revision.
func (s *sim) templateNetworks(service id.ID, number uint64) (networks []int) {
	for _, m := range s.store.Snapshot().Revision(service, number).GetTemplate().GetNetworks() {
		networks = append(networks, int(m.GetNetwork()[15]))
	}
	return networks
}

// endFaults ends all faults.
func (s *sim) endFaults() {
	s.acting.Lock()
	defer s.acting.Unlock()
	s.noFaults = true
	s.fleet.rand = nil
	for n := range simNodes {
		s.fleet.up[n] = true
		s.setNodeState(n, modelv1.NodeState_NODE_STATE_READY)
		s.node(n, func(n *modelv1.Node) { n.Spec.Availability = modelv1.Availability_AVAILABILITY_ACTIVE })
	}
}

// checkConverged verifies that all services have reached their desired state.
func (s *sim) checkConverged() {
	s.t.Helper()
	for n := range simPortServices {
		s.wantTasks(simPortReplicas, fmt.Sprintf("of service %d running with a host port", simServices+n), s.tasks(simServices+n, running))
	}
	s.wantTasks(simPinnedReplicas, "running with a pinned volume", s.tasks(simPinnedService, running))
	for n := range simServices {
		svc := s.store.Snapshot().Service(serviceID(n))
		want := int(svc.GetSpec().GetReplicated().GetReplicas())
		global := svc.GetSpec().GetGlobal() != nil
		if global {
			want = simNodes
		}
		s.wantTasks(want, fmt.Sprintf("of service %d running", n), s.tasks(n, running))
		s.wantTasks(want, fmt.Sprintf("of service %d that should run", n), s.tasks(n, wanted))
		seen := make(map[uint64]bool)
		for _, t := range s.tasks(n, running) {
			if seen[t.Slot] && !global {
				s.t.Errorf("two tasks in slot %d", t.Slot)
			}
			seen[t.Slot] = true
		}
		switch svc.GetUpdate().GetState() {
		case modelv1.UpdateState_UPDATE_STATE_UPDATING, modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED:
			s.t.Errorf("service %d is still updating: %v", n, svc)
		case modelv1.UpdateState_UPDATE_STATE_UNSPECIFIED, modelv1.UpdateState_UPDATE_STATE_COMPLETED, modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED:
			s.wantTasks(want, "of the target revision", s.tasks(n, func(t *store.Task) bool { return running(t) && t.Revision == svc.GetTarget() }))
			addresses, networks := networksOf(s.virtualAddresses(n)), s.templateNetworks(serviceID(n), svc.GetTarget())
			if len(addresses) != len(networks) || slices.ContainsFunc(networks, func(x int) bool { return !slices.Contains(addresses, x) }) {
				s.t.Errorf("service %d has virtual addresses in the networks %v, want %v", n, addresses, networks)
			}
		}
	}
}
