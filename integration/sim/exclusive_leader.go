package sim

import (
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/consensus"
	"github.com/skep-project/skep/manager/exclusive"
	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// leaseSteps is the number of steps between two ticks of the leases.
const leaseSteps = 5

// A leader is the work of a member in the time of one leadership, as package dispatch and package reconcile do it.
type leader struct {
	term     uint64
	leases   *exclusive.Leases
	cluster  *modelv1.Cluster
	cleared  uint64
	nextTick int
	heard    map[id.ID]int
	counted  []func() // confirms the heartbeats that were counted since the last read
	reading  []func()
	read     *consensus.Read
	restarts []*restartLease
	ends     *consensus.Proposal // records the end of leases
	plan     *consensus.Proposal
}

// lead does one step of the work of a leader, if m is one.
func (w *ExclusiveWorld) lead(m *member) {
	if !m.alive() || m.paused() {
		return
	}
	st := m.core.Status()
	l := w.leaders[m]
	if !st.LeaderReady {
		delete(w.leaders, m)
		return
	}
	snap := m.machine.Snapshot()
	if !w.create(m, snap) {
		return
	}
	if l == nil || l.term != st.Term {
		l = &leader{term: st.Term, leases: exclusive.New(leaseSteps*stepTime, snap.Cluster(), snap.Nodes()), cluster: snap.Cluster(), heard: map[id.ID]int{}, nextTick: w.now + w.rng.IntN(leaseSteps)}
		w.leaders[m] = l
	}
	if c := snap.Cluster(); c != l.cluster {
		l.cluster = c
		if !w.WithoutRemovedLeases {
			l.leases.Retain(func(node id.ID) bool { return snap.Node(node) != nil })
		}
		l.leases.SetCluster(c)
	}
	w.confirmCounted(m, l)
	if w.now >= l.nextTick { // a late tick counts as one, and the next one is on time
		l.nextTick += leaseSteps * (1 + (w.now-l.nextTick)/leaseSteps)
		l.leases.Tick()
		w.forgetRestarts(m, l)
		w.endLeases(m, l, snap)
	}
	w.planService(m, l, snap)
	if w.giveRestartLeases(m, l); !m.alive() {
		return
	}
	if w.faulty() && w.rng.IntN(2000) == 0 {
		w.changeSettings(m, snap)
	}
	if w.RemovesHosts {
		w.addHosts(m, snap)
		if w.faulty() && w.rng.IntN(200) == 0 {
			w.removeHost(m, snap)
		}
	}
}

// create creates the cluster, the hosts and the service. It returns false until they exist.
func (w *ExclusiveWorld) create(m *member, snap *store.Snapshot) bool {
	if snap.Service(exclusiveService) != nil {
		return true
	}
	if w.created && w.rng.IntN(50) > 0 { // repeated if the first one was lost
		return false
	}
	w.created = true
	ops := []*logv1.Operation{
		{Op: &logv1.Operation_PutCluster{PutCluster: &modelv1.Cluster{Id: exclusiveCluster.Bytes(), FeatureLevel: featurelevel.Floor, Spec: exclusiveSettings(6*time.Second, 500*time.Millisecond), History: w.history.Bytes()}}},
		{Op: &logv1.Operation_PutService{PutService: &modelv1.Service{Id: exclusiveService.Bytes(), Current: 1, Target: 1, LastRevision: 1, Spec: &modelv1.ServiceSpec{
			Name: "db", Exclusive: true, Restart: &modelv1.RestartPolicy{}, Mode: &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: slots}}}}}},
	}
	for _, h := range w.hosts {
		ops = append(ops, &logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: &modelv1.Node{Id: h.id.Bytes()}}})
	}
	w.proposeUnits(m, &logv1.Transaction{Units: []*logv1.Unit{{Operations: ops}}})
	return false
}

// count counts a heartbeat that a host has sent at step at.
func (w *ExclusiveWorld) count(m *member, h *host, at, age int) {
	l := w.leaders[m]
	if l == nil {
		return
	}
	if m.machine.Snapshot().Node(h.id) == nil {
		return
	}
	l.heard[h.id] = w.now - age
	ended := m.machine.Snapshot().LeaseEnded(h.id)
	lease, ok := l.leases.Renew(h.id, time.Duration(age)*stepTime, ended)
	if !ok {
		return
	}
	confirm := func() { w.sendLater(func() { w.confirm(h, at, lease.Stop, lease.Kill, ended) }) }
	if w.WithoutQuorum {
		confirm()
		return
	}
	l.counted = append(l.counted, confirm)
}

// confirmCounted confirms heartbeats after a quorum has acknowledged the leader in the same term.
func (w *ExclusiveWorld) confirmCounted(m *member, l *leader) {
	if l.read == nil && len(l.counted) > 0 {
		l.read, l.reading, l.counted = consensus.NewRead(), l.counted, nil
		m.core.ReadIndex(l.read)
	}
	if l.read == nil {
		return
	}
	select {
	case res := <-l.read.Done():
		if res.Err == nil {
			for _, confirm := range l.reading {
				confirm()
			}
		}
		l.read, l.reading = nil, nil
	default:
	}
}

// endLeases records the leases that have ended, as dispatch.aggregator.endLeases does.
func (w *ExclusiveWorld) endLeases(m *member, l *leader, snap *store.Snapshot) {
	switch ended, err := result(&l.ends); {
	case !ended:
		return
	case err != nil: // package dispatch then starts with new leases
		delete(w.leaders, m)
		return
	}
	var ops []*logv1.Operation
	end := func(op *logv1.LeaseEnded) {
		ops = append(ops, &logv1.Operation{Op: &logv1.Operation_LeaseEnded{LeaseEnded: op}})
	}
	for t := range snap.TasksByService(exclusiveService) {
		if snap.MayRun(t) && l.leases.End(t.Node, snap.LeaseEnded(t.Node)) {
			w.Released++
			end(&logv1.LeaseEnded{Node: t.Node.Bytes()})
		}
	}
	if v := l.cluster.GetMeta().GetVersion(); (l.cluster.GetLongestLease() > 0 || l.cluster.GetFormerLeases()) && l.cleared != v && l.leases.FormerEnded() {
		l.cleared = v
		end(&logv1.LeaseEnded{ClusterVersion: v})
	}
	if len(ops) > 0 {
		l.ends = w.proposeUnits(m, &logv1.Transaction{Units: []*logv1.Unit{{Operations: ops}}})
	}
}

// result reports whether a proposal has a result, and forgets the proposal then. Without a proposal it returns true.
func result(p **consensus.Proposal) (done bool, err error) {
	if *p == nil {
		return true, nil
	}
	select {
	case res := <-(*p).Done():
		*p = nil
		return true, res.Err
	default:
		return false, nil
	}
}

// planService proposes the plan of the service. Sometimes it also creates a task that the planner does not want, because
// the store must refuse a second container whatever the planner does.
func (w *ExclusiveWorld) planService(m *member, l *leader, snap *store.Snapshot) {
	if done, _ := result(&l.plan); !done || w.now%4 != 0 { // a plan can conflict
		return
	}
	s := orchestrate.Situation{Service: snap.Service(exclusiveService), Nodes: map[id.ID]orchestrate.Node{}, Now: snap.Now()}
	for t := range snap.TasksByService(exclusiveService) {
		s.Tasks = append(s.Tasks, orchestrate.Task{
			ID: t.ID, Node: t.Node, Revision: t.Revision, Slot: t.Slot, CreatedIndex: t.CreatedIndex, Desired: t.Desired, Observed: t.Observed,
			CreatedAt: t.CreatedAt, DesiredAt: t.DesiredAt, ObservedAt: t.ObservedAt, MayRun: snap.MayRun(t),
		})
	}
	var ready []id.ID
	for _, h := range w.hosts {
		if snap.Node(h.id) == nil {
			continue
		}
		n := orchestrate.Node{ID: h.id, Name: "host", State: modelv1.NodeState_NODE_STATE_DOWN, Availability: modelv1.Availability_AVAILABILITY_ACTIVE}
		if at, heard := l.heard[h.id]; heard && w.now-at < 20 {
			n.State = modelv1.NodeState_NODE_STATE_READY
			ready = append(ready, h.id)
		}
		s.Nodes[h.id] = n
	}
	if len(ready) == 0 {
		return
	}
	plans := orchestrate.Plan(s).Slots
	if w.rng.IntN(10) == 0 {
		plans = append(plans, orchestrate.SlotPlan{Slot: uint64(1 + w.rng.IntN(slots)), Create: 1})
	}
	if moves := w.moves(snap, plans, ready); len(moves) > 0 {
		l.plan = w.proposeUnits(m, &logv1.Transaction{Plans: moves})
	}
}

// moves converts plans into those of the log. Each new task gets a random node.
func (w *ExclusiveWorld) moves(snap *store.Snapshot, plans []orchestrate.SlotPlan, ready []id.ID) (moves []*logv1.ServicePlan) {
	for _, p := range plans {
		node := ready[w.rng.IntN(len(ready))]
		move := &logv1.SlotPlan{}
		for _, u := range p.Updates {
			move.Updates = append(move.Updates, &logv1.TaskUpdate{Task: u.Task.Bytes(), Version: snap.Task(u.Task).DecidedIndex, Desired: u.Desired})
		}
		if p.Create != 0 {
			move.Create = &logv1.TaskCreate{Task: w.newTaskID().Bytes(), Revision: p.Create, Slot: p.Slot, Node: 1}
		}
		moves = append(moves, &logv1.ServicePlan{
			Service: exclusiveService.Bytes(), Version: snap.Service(exclusiveService).GetMeta().GetVersion(), Slots: []*logv1.SlotPlan{move},
			Nodes: []*logv1.PlacementNode{{Node: node.Bytes(), Version: snap.Node(node).GetMeta().GetVersion()}},
		})
	}
	return moves
}

// changeSettings changes the length of the leases.
func (w *ExclusiveWorld) changeSettings(m *member, snap *store.Snapshot) {
	c := proto.CloneOf(snap.Cluster())
	c.Spec = exclusiveSettings(time.Duration(4+w.rng.IntN(5))*time.Second, time.Duration(1+w.rng.IntN(4))*500*time.Millisecond)
	if exclusive.LeaseOf(c.GetSpec()).Kill < exclusive.LeaseOf(snap.Cluster().GetSpec()).Kill {
		w.Faults[SettingsLowered]++
	}
	w.proposeUnits(m, &logv1.Transaction{Units: []*logv1.Unit{{
		Expects:    []*logv1.Expect{{Kind: store.KindCluster, Key: c.GetId(), Version: snap.Cluster().GetMeta().GetVersion()}},
		Operations: []*logv1.Operation{{Op: &logv1.Operation_PutCluster{PutCluster: c}}},
	}}})
}
