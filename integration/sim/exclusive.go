package sim

import (
	"encoding/binary"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/consensus"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// An ExclusiveWorld adds hosts to a World that run an exclusive service. Its managers have the real leases, planner and
// store. The hosts have a model of the agent and of the guards (see agent/guard).
//
// Invariants: at most one container of each slot runs at any time, and each one has a higher fencing token than all
// before it, also after a restore. After the last fault, every slot runs again.
type ExclusiveWorld struct {
	*World
	// WithoutQuorum lets the leader confirm a heartbeat as soon as it has counted it. Then the invariants do not hold.
	WithoutQuorum bool
	// WithoutRestartRecord lets the leader give a lease for a restart that the next leader does not know. Then the
	// invariants do not hold.
	WithoutRestartRecord bool
	// RemovesHosts removes hosts as compromised. WithoutRemovedLeases lets the leader forget their leases. Then the
	// invariants do not hold.
	RemovesHosts, WithoutRemovedLeases bool
	// Started counts the started containers, Released those whose node lost its lease, and Restarts the leases for a
	// restart.
	Started, Released, Restarts int

	rng     *rand.Rand // separate, so that the faults of the managers do not depend on the hosts
	hosts   []*host
	leaders map[*member]*leader
	sent    []delivery
	fences  map[uint64]fence // the last one by slot
	created bool

	backup    []byte // a state of the managers
	restoreAt int    // step at which the backup is restored; 0: the managers have not been lost
}

// A fence is a fencing token and its task.
type fence struct {
	token uint64
	task  id.ID
}

// slots is the number of replicas of the service.
const slots = 2

// The service and the cluster of the simulation.
var (
	exclusiveCluster = id.ID{0: 1}
	exclusiveService = id.ID{0: 2}
)

// exclusiveSettings returns the cluster's settings. They are short, so that a simulation has many leases. Most leases are
// longer than an election and exclusive.Margin together: otherwise no container could outlive the wait of the next leader,
// even with a heartbeat that a deposed leader confirmed.
func exclusiveSettings(lease, grace time.Duration) *modelv1.ClusterSpec {
	return &modelv1.ClusterSpec{Lease: int64(lease), ExclusiveGrace: int64(grace)}
}

// A delivery is a function that runs when a message arrives.
type delivery struct {
	due int
	run func()
}

// A host runs containers. Its agent has a session with one manager.
type host struct {
	id         id.ID
	session    session
	beat       int // last step at which it sent a heartbeat
	confirmed  int // step at which the newest confirmed heartbeat was sent
	history    string
	index      uint64
	assigned   map[id.ID]assignment
	stop, kill int // the lease, in steps
	ended      uint64
	containers map[id.ID]*container
	// removed is true after the host was removed from the swarm.
	removed bool
	// The agent stops at restartAt for restartSteps, unless restartAt is 0.
	restartAt, restartSteps int

	// The steps at which these faults end: no packets to or from the managers; none from them; none to them; the agent
	// does not run; all processes of the host are stopped.
	isolatedTo, deafTo, muteTo, noAgentTo, stoppedTo int
}

// An assignment is a task with the desired state that its agent gets.
type assignment struct {
	*store.Task
	desired modelv1.TaskState
}

// A session is the session of an agent with a manager. It ends when the core of the manager does.
type session struct {
	manager *member
	core    *consensus.Core
	// Before the manager opens the session, it reads the index of the leader, and waits until it has applied that.
	read  *consensus.Read
	index uint64
	// hasApplied is true if the agent has applied assignments of this session. Until then, it gets no lease.
	hasApplied bool
}

// A container is the container of a task with its guard.
type container struct {
	slot, fence uint64
	stop, kill  int // as the guard knows them
	exited      bool
}

// NewExclusive returns the simulation for a seed, with three managers. They have so few faults that many leaders live until
// the leases of lost hosts have ended.
func NewExclusive(seed uint64) *ExclusiveWorld {
	w := &ExclusiveWorld{
		World: New(seed, Options{
			Members: 3, Steps: 3000, Loss: 0.02, Repeat: 0.02, Delay: 2, Crash: 0.0005, Stall: 0.0005, Partition: 0.001, Pause: 0.0005, SnapshotEvery: 200,
		}),
		rng: rand.New(rand.NewPCG(seed, 18)), leaders: map[*member]*leader{}, fences: map[uint64]fence{},
	}
	for n := range 4 {
		w.hosts = append(w.hosts, &host{id: id.ID{0: 3, 15: byte(n)}, containers: map[id.ID]*container{}})
	}
	return w
}

// Run runs the steps with faults, and then some without. It returns the first violated invariant.
func (w *ExclusiveWorld) Run() error {
	for w.now < w.opt.Steps && w.err == nil {
		w.fault()
		w.exclusiveFault()
		w.stepAll()
	}
	w.heal()
	for _, h := range w.hosts {
		if !h.removed {
			h.isolatedTo, h.deafTo, h.muteTo, h.noAgentTo, h.stoppedTo = 0, 0, 0, 0, 0
		}
	}
	for range 1500 {
		if w.err != nil || w.running() == slots {
			return w.err
		}
		w.stepAll()
	}
	w.fail("%d of %d slots run 1500 steps after the last fault:%s", w.running(), slots, w.describe())
	return w.err
}

func (w *ExclusiveWorld) stepAll() {
	w.step()
	w.deliverSent()
	for _, m := range w.members {
		w.lead(m)
	}
	for _, h := range w.hosts {
		w.stepHost(h)
	}
	if w.doubled() {
		w.fail("%w", errTwoContainers)
	}
}

// errTwoContainers means that the first invariant is violated.
var errTwoContainers = errors.New("two containers of a slot run")

// sendLater calls run when a message arrives, unless it is lost.
func (w *ExclusiveWorld) sendLater(run func()) {
	if w.rng.IntN(50) > 0 {
		w.sent = append(w.sent, delivery{w.now + w.rng.IntN(4), run})
	}
}

func (w *ExclusiveWorld) deliverSent() {
	due := w.sent
	w.sent = nil
	for _, d := range due {
		if d.due > w.now {
			w.sent = append(w.sent, d)
			continue
		}
		d.run()
	}
}

// executes reports whether the processes of the host run.
func (w *ExclusiveWorld) executes(h *host) bool { return w.now >= h.stoppedTo }

func (w *ExclusiveWorld) running() (n int) {
	for _, h := range w.hosts {
		for _, c := range h.containers {
			if !c.exited && w.executes(h) {
				n++
			}
		}
	}
	return n
}

// doubled reports whether two containers of a slot run.
func (w *ExclusiveWorld) doubled() bool {
	seen := map[uint64]bool{}
	for _, h := range w.hosts {
		for _, c := range h.containers {
			if c.exited || !w.executes(h) {
				continue
			}
			if seen[c.slot] {
				return true
			}
			seen[c.slot] = true
		}
	}
	return false
}

// stepHost lets the guards and the agent of a host do their work.
func (w *ExclusiveWorld) stepHost(h *host) {
	if !w.executes(h) {
		return
	}
	for _, task := range slices.SortedFunc(maps.Keys(h.containers), id.Compare) { // the order of a map is random
		c := h.containers[task]
		// Some programs end with the stop signal. The kernel needs some time to kill the others.
		if w.now >= c.stop && w.rng.IntN(5) == 0 || w.now >= c.kill+w.rng.IntN(3) {
			c.exited = true
		}
	}
	if h.restartAt != 0 && w.now >= h.restartAt {
		h.stopAgent(w.now + h.restartSteps)
	}
	if w.now < h.noAgentTo {
		return
	}
	if s := &h.session; s.core == nil || s.core != s.manager.core || w.now-h.confirmed > 80 && w.rng.IntN(20) == 0 {
		w.connect(h)
	}
	if h.session.open() {
		if w.now-h.beat >= 4 {
			h.beat = w.now
			w.heartbeat(h, w.now)
		}
		w.readAssignments(h)
	}
	w.runTasks(h)
}

// connect requests a session with another manager.
func (w *ExclusiveWorld) connect(h *host) {
	h.session = session{}
	m := w.members[w.rng.IntN(len(w.members))]
	if w.now < max(h.isolatedTo, h.muteTo) || !m.alive() {
		return
	}
	h.session = session{manager: m, core: m.core, read: consensus.NewRead()}
	m.core.ReadIndex(h.session.read)
}

// open reports whether the manager has opened the session, as dispatch.Server.Session does. So an agent that has lost its
// journal gets no assignments from before that.
func (s *session) open() bool {
	if s.read != nil {
		select {
		case res := <-s.read.Done():
			if res.Err != nil {
				*s = session{}
				return false
			}
			s.read, s.index = nil, res.Index
		default:
		}
	}
	return s.core != nil && s.read == nil && s.manager.applier.Index() >= s.index
}

func (w *ExclusiveWorld) heartbeat(h *host, at int) {
	w.toLeader(h, func(m *member, age int) { w.count(m, h, at, age) })
}

// toLeader sends a message to the manager of the host, which forwards it to the leader that it knows. There, handle gets
// the time since it arrived at the first one.
func (w *ExclusiveWorld) toLeader(h *host, handle func(m *member, age int)) {
	m := h.session.manager
	if m == nil || w.now < max(h.isolatedTo, h.muteTo) {
		return
	}
	w.sendLater(func() {
		arrived := w.now
		w.whenRunning(m, func() {
			if to := w.member(m.core.Status().Leader); to != nil && (to == m || !w.isCut(m.id, to.id)) {
				age := w.now - arrived
				w.sendLater(func() { w.whenRunning(to, func() { handle(to, age) }) })
			}
		})
	})
}

// whenRunning calls run when the process of a member runs, unless it has crashed until then.
func (w *ExclusiveWorld) whenRunning(m *member, run func()) {
	switch {
	case !m.alive():
	case m.paused():
		w.sent = append(w.sent, delivery{m.pausedTo, func() { w.whenRunning(m, run) }})
	default:
		run()
	}
}

// confirm gives a host the lease of a confirmed heartbeat, as guard.Manager.Renew does. A former agent may have sent the
// heartbeat.
func (w *ExclusiveWorld) confirm(h *host, at int, stop, kill time.Duration, ended uint64) {
	if w.now < max(h.isolatedTo, h.deafTo, h.noAgentTo, h.stoppedTo) || at < h.noAgentTo || !h.session.hasApplied {
		return
	}
	h.confirmed, h.ended = max(h.confirmed, at), max(h.ended, ended)
	if end := at + int(stop/stepTime); end > h.stop {
		h.stop, h.kill = end, at+int(kill/stepTime)
	}
	for task, c := range h.containers {
		switch {
		case c.fence <= h.ended:
			c.exited = true
		case w.now < c.stop && c.stop < h.stop && h.assigned[task].Task != nil:
			c.stop, c.kill = h.stop, h.kill
		}
	}
}

// readAssignments reads the tasks of the host from the replica of its manager, unless that is behind.
func (w *ExclusiveWorld) readAssignments(h *host) {
	m := h.session.manager
	if w.now < max(h.isolatedTo, h.deafTo) || m.paused() {
		return
	}
	snap := m.machine.Snapshot()
	history := string(snap.Cluster().GetHistory())
	if history == h.history && snap.Index() < h.index {
		return
	}
	h.history, h.index, h.assigned = history, snap.Index(), map[id.ID]assignment{}
	for t := range snap.TasksByNode(h.id) {
		h.assigned[t.ID] = assignment{t, snap.AssignedState(t)}
	}
	h.session.hasApplied = true
}

// runTasks starts and stops containers, and reports their ends. It starts no task that has ended, also without a journal:
// the managers want such a task to be stopped.
func (w *ExclusiveWorld) runTasks(h *host) {
	for _, task := range slices.SortedFunc(maps.Keys(h.assigned), id.Compare) {
		t, c := h.assigned[task], h.containers[task]
		switch {
		case t.Terminal():
		case c == nil && t.desired <= taskstate.Running:
			if w.now < h.stop && t.CreatedIndex > h.ended {
				w.start(h, t.Task)
			}
		case c == nil || c.exited:
			w.report(h, t.Task, taskstate.Failed)
		case t.desired > taskstate.Running:
			c.exited = true
		case t.Observed < taskstate.Running:
			w.report(h, t.Task, taskstate.Running)
		}
	}
}

func (w *ExclusiveWorld) start(h *host, t *store.Task) {
	last := w.fences[t.Slot]
	if again := t.ID == last.task; t.CreatedIndex < last.token || t.CreatedIndex == last.token && !again { // again: after a lost journal
		w.fail("slot %d gets a container with the fencing token %d after one with %d", t.Slot, t.CreatedIndex, last.token)
	}
	w.fences[t.Slot] = fence{t.CreatedIndex, t.ID}
	w.Started++
	h.containers[t.ID] = &container{slot: t.Slot, fence: t.CreatedIndex, stop: h.stop, kill: h.kill}
}

// report reports a task's state to the leader. The agent repeats it until its manager has the state.
func (w *ExclusiveWorld) report(h *host, t *store.Task, state taskstate.State) {
	if w.now < max(h.isolatedTo, h.muteTo) || w.rng.IntN(10) > 0 {
		return
	}
	w.sendLater(func() {
		if m := w.World.leader(); m != nil && !m.paused() {
			w.proposeUnits(m, &logv1.Transaction{Units: []*logv1.Unit{{Operations: []*logv1.Operation{{Op: &logv1.Operation_Report{
				Report: &logv1.Report{Task: t.ID.Bytes(), Node: h.id.Bytes(), Status: &modelv1.TaskStatus{State: state}}}}}}}})
		}
	})
}

// proposeUnits proposes a transaction and returns the proposal.
func (w *ExclusiveWorld) proposeUnits(m *member, tx *logv1.Transaction) *consensus.Proposal {
	data, err := proto.Marshal(tx)
	if err != nil {
		w.fail("encode a transaction: %v", err)
	}
	p := consensus.NewProposal(data)
	m.core.Propose(p)
	return p
}

// newTaskID returns the id of a new task.
func (w *ExclusiveWorld) newTaskID() (out id.ID) {
	w.nextID++
	out[0] = 4
	binary.BigEndian.PutUint64(out[8:], w.nextID)
	return out
}
