package sim

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"net/netip"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/consensus"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A NetworkWorld adds networks, services and hosts to a World. Each manager that leads, or does not know yet that it has
// lost the leadership, answers requests and plans tasks from its own state, with the real API, planner and store. From time
// to time all managers are lost, and new ones start from a backup.
//
// Invariants: two networks never have addresses of one range, and two services never publish one port of every node. Two
// tasks or services never have one address. A new task or service gets no address that a running container has, also if
// the container belongs to a task that the restored state does not know.
//
// Run it under testing/synctest: the planner then has no other time than that of the log.
type NetworkWorld struct {
	*World
	// Reached counts the situations.
	Reached map[Situation]int

	rng     *rand.Rand // separate, so that the faults of the managers do not depend on the requests
	hosts   []*networkHost
	backups [][]byte
	plans   map[*member]plannedRound
	owners  map[netip.Addr]id.ID // the last task or service with each address
	// restored is the index at which the newest history begins, and checked the newest index that was checked.
	restored, checked uint64
	// busyTo is the step until which operators send many requests, as after a restore.
	busyTo int
}

// A Situation is one in which a subnet, an address or a port could be given twice.
type Situation string

// These are the situations that the simulations must reach.
const (
	Restored   Situation = "a backup is restored"
	Reused     Situation = "an address gets another task or service"
	Waited     Situation = "a task waits for an address after a restore"
	Grown      Situation = "a network has more than its first subnet"
	RolledBack Situation = "the update of a service was rolled back"
	Abandoned  Situation = "a lost host has a container of a removed service"
)

// A plannedRound is the last proposal of a planner, which waits for its result until a step.
type plannedRound struct {
	last  *consensus.Proposal
	until int
}

// networkHosts is the number of hosts, and networkLease the time after which a lost one is down. It is longer than an election,
// so that the first leader after a restore gives addresses before all hosts are back.
const (
	networkHosts = 4
	networkLease = time.Minute
)

// networkStep is how much later it is after each step. So an address is free again after 60 steps.
const networkStep = time.Second

// NewNetworks returns the simulation for a seed, with three managers.
func NewNetworks(seed uint64) *NetworkWorld {
	w := &NetworkWorld{
		World: New(seed, Options{
			Members: 3, Steps: 1500, Loss: 0.02, Repeat: 0.02, Delay: 2, Crash: 0.002, Stall: 0.001, Partition: 0.004, Pause: 0.004, SnapshotEvery: 100,
		}),
		rng: rand.New(rand.NewPCG(seed, 19)), plans: map[*member]plannedRound{}, owners: map[netip.Addr]id.ID{}, Reached: map[Situation]int{},
	}
	for n := range networkHosts {
		w.hosts = append(w.hosts, &networkHost{id: id.ID{0: 3, 15: byte(n + 1)}, containers: map[id.ID][]store.Attachment{}, failed: map[id.ID]bool{}})
	}
	return w
}

// Run runs the steps with faults, and then some without. It returns the first violated invariant.
func (w *NetworkWorld) Run(ctx context.Context) error {
	for w.now < w.opt.Steps && w.err == nil {
		w.fault()
		switch w.rng.IntN(600) {
		case 0, 1, 2, 3:
			w.backUp()
		case 4, 5:
			w.restore()
		}
		w.stepAll(ctx)
	}
	w.heal()
	for range 1000 {
		if w.err != nil || w.served() {
			return w.err
		}
		w.stepAll(ctx)
	}
	w.fail("not all tasks run 1000 steps after the last fault:%s%s", w.describe(), w.describeTasks())
	return w.err
}

func (w *NetworkWorld) stepAll(ctx context.Context) {
	w.clock += int64(networkStep)
	w.step()
	for _, m := range w.members {
		w.lead(ctx, m)
	}
	for _, h := range w.hosts {
		w.stepHost(h)
	}
	w.check()
}

// lead does the work of a leader, if m is one.
func (w *NetworkWorld) lead(ctx context.Context, m *member) {
	if !m.alive() || m.paused() || !m.core.Status().LeaderReady || w.rng.IntN(3) > 0 {
		return
	}
	snap := m.machine.Snapshot()
	if snap.Cluster() == nil {
		w.create(m)
		return
	}
	w.observeHosts(m, snap)
	if w.faulty() {
		w.request(ctx, m, snap)
	}
	w.keepNetworks(ctx, m)
	if w.rng.IntN(8) == 0 {
		w.submitOperations(m) // time passes for the planner only with an entry
	}
	w.plan(ctx, m)
}

// create creates the cluster and the hosts. Its pool has eight ranges, so networks compete for them.
func (w *NetworkWorld) create(m *member) {
	ops := []*logv1.Operation{{Op: &logv1.Operation_PutCluster{PutCluster: &modelv1.Cluster{
		Id: w.cluster.Bytes(), History: w.history.Bytes(), FeatureLevel: featurelevel.Floor, Spec: &modelv1.ClusterSpec{Lease: int64(networkLease), Networks: &modelv1.NetworkSettings{
			Encryption: modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF, AddressPools: []string{"10.0.0.0/21"}, SubnetLength: 28,
		}},
	}}}}
	for _, h := range w.hosts {
		ops = append(ops, &logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: &modelv1.Node{
			Id: h.id.Bytes(), Membership: modelv1.Membership_MEMBERSHIP_ACCEPTED, Role: modelv1.Role_ROLE_WORKER,
			Spec:        &modelv1.NodeSpec{Role: modelv1.Role_ROLE_WORKER, Availability: modelv1.Availability_AVAILABILITY_ACTIVE},
			Description: &modelv1.NodeDescription{Hostname: "host-" + h.id.Short(), FeatureLevel: featurelevel.Floor}, Status: &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY},
		}}})
	}
	w.submitOperations(m, ops...)
}

// plan lets the reconcile loop plan once, as the one of a new leader does, unless the last plan is still on its way.
func (w *NetworkWorld) plan(ctx context.Context, m *member) {
	if p := w.plans[m]; p.last != nil && w.now < p.until {
		select {
		case <-p.last.Done():
			delete(w.plans, m)
		default:
			return
		}
	}
	var c captured
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	db := m.machine.Store
	loop := reconcile.New(reconcile.Config{DB: store.NewDB(db, &c), Store: db, Log: w.log, OnRound: func(int, int, time.Duration) { stop() }})
	if err := loop.Run(ctx); err != nil {
		w.fail("plan: %v", err)
	}
	if last := w.submit(m, &c); last != nil {
		w.plans[m] = plannedRound{last, w.now + 30}
	}
}

// A captured contains the transactions that the real code of a manager has proposed. The World then proposes them to its
// group, where they can get lost, or be refused because another leader was faster.
type captured struct {
	mu  sync.Mutex // guards txs
	txs [][]byte
}

var errCaptured = errors.New("the result is not known yet")

// Propose implements store.Proposer.
func (c *captured) Propose(_ context.Context, tx []byte) (uint64, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.txs = append(c.txs, tx)
	return 0, errCaptured
}

// submit proposes the transactions to the group of m. It returns the last proposal, or nil.
func (w *NetworkWorld) submit(m *member, c *captured) (last *consensus.Proposal) {
	for _, tx := range c.txs {
		last = consensus.NewProposal(tx)
		m.core.Propose(last)
	}
	return last
}

func (w *NetworkWorld) submitOperations(m *member, ops ...*logv1.Operation) {
	data, err := proto.Marshal(&logv1.Transaction{Units: []*logv1.Unit{{Operations: ops}}})
	if err != nil {
		w.fail("encode a transaction: %v", err)
	}
	w.submit(m, &captured{txs: [][]byte{data}})
}

// newest returns the newest state of the managers.
func (w *NetworkWorld) newest() (snap *store.Snapshot) {
	for _, m := range w.members {
		if s := m.machine.Snapshot(); snap == nil || s.Index() > snap.Index() {
			snap = s
		}
	}
	return snap
}

// backUp adds the state of a manager to the backups.
func (w *NetworkWorld) backUp() {
	snap := w.newest()
	if snap.Cluster() == nil {
		return
	}
	var b bytes.Buffer
	if err := snap.Encode(&b); err != nil {
		w.fail("back up: %v", err)
	}
	w.backups = append(w.backups, b.Bytes())
}

// restore replaces all managers by new ones, which start from one of the last backups. This gives the cluster a new history,
// as manager.Restore does.
func (w *NetworkWorld) restore() {
	if len(w.backups) == 0 {
		return
	}
	w.Reached[Restored]++
	state := store.New()
	backup := w.backups[len(w.backups)-1-w.rng.IntN(min(8, len(w.backups)))]
	if err := state.Restore(bytes.NewReader(backup)); err != nil {
		w.fail("restore: %v", err)
		return
	}
	w.nextID++
	binary.BigEndian.PutUint64(w.history[8:], w.nextID)
	snap := state.Snapshot()
	cluster := proto.CloneOf(snap.Cluster())
	cluster.History = w.history.Bytes()
	ops := []*logv1.Operation{{Op: &logv1.Operation_PutCluster{PutCluster: cluster}}}
	for n := range snap.Nodes() {
		if n.GetStatus().GetState() != modelv1.NodeState_NODE_STATE_DOWN {
			ops = append(ops, seen(n, modelv1.NodeState_NODE_STATE_UNKNOWN, w.clock, nil))
		}
	}
	w.restored = consensus.FirstIndex(snap.Index(), time.Unix(0, w.clock))
	if err := state.ApplyProto(w.restored, w.clock, []*logv1.Transaction{{Units: []*logv1.Unit{{Operations: ops}}}})[0]; err != nil {
		w.fail("restore: %v", err)
	}
	var file bytes.Buffer
	if err := state.Snapshot().Encode(&file); err != nil {
		w.fail("restore: %v", err)
	}
	w.replaceMembers(w.restored, file.Bytes())
	clear(w.plans)
	for _, h := range w.hosts {
		h.gone, h.lostTo = false, w.now+w.rng.IntN(80)
	}
	w.busyTo = w.now + 60
}
