package reconcile

import (
	"context"
	"maps"
	"net/netip"
	"reflect"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/sickness"
	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/reap"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A watcher tracks which services need planning. Only the goroutine of Run uses it.
type watcher struct {
	store *store.Store
	watch *store.Watch
	now   time.Time
	clock time.Time // the local clock if log time is ahead of it, else zero
	dirty map[id.ID]struct{}
	// postponed contains the dirty services that the last round did not reach. The next round
	// plans them first.
	postponed []id.ID
	// wakes contains the times at which services become dirty without a change.
	wakes map[id.ID]time.Time
	// unplaced contains the services that have a task without a node. The value is true
	// if the end of another task could free enough room.
	unplaced map[id.ID]bool
	// globals contains the global services, with the reasons of the nodes that get no new task.
	globals map[id.ID]map[id.ID]string
	nodes   map[id.ID]*nodeFacts
	// storageFollowers contains the services whose outcome has followsStorage.
	storageFollowers map[id.ID]struct{}
	// storageReports is separate from nodes, because its changes concern only storageFollowers.
	storageReports map[id.ID]storageReport
	// stuckAt contains the last time at which a node had a stuck container. Only a start proves its repair, so the state cannot
	// show it. A new leader begins without these times, and can lose one more start on such a node.
	stuckAt map[id.ID]time.Time
	// emptier contains the nodes with a deadline on which a task has just ended. Other tasks there can wait for that.
	emptier map[id.ID]struct{}
	// lastAddresses contains the address that was planned last in each network. The next one
	// follows it, so an address is reused as late as possible.
	lastAddresses map[id.ID]netip.Addr
	// decidedStops contains that field of the last outcome of each service, if it is not empty. A new leader decides again.
	decidedStops map[id.ID]map[id.ID]time.Time
	// heard is the channel of Heartbeats, or nil.
	heard <-chan struct{}
}

// nodeFacts are the properties of a node that planning needs.
type nodeFacts struct {
	version uint64 // of the node record
	// pending is true until an operator has accepted the node.
	pending bool
	place   schedule.Node
	plan    orchestrate.Node
	reap    reap.Node
	// rebooted is the time of the last reboot in Unix nanoseconds of log time; 0 if none
	// is known.
	rebooted int64
	// volumesIndex changes when the node first lists its volumes after a restore, leaseEnded when its leases have
	// ended.
	volumesIndex, leaseEnded uint64
	// history changes when the node has applied its first assignments after a restore.
	history string
	// sick is the status of a sick node, else nil.
	sick  *modelv1.NodeStatus
	cause modelv1.UnresponsiveTask_Cause
	// strands is true if the node has been unreachable for so long that its tasks leave.
	strands bool
	// probablyLost is true if the node has been silent for half its lease, and most other nodes have not.
	probablyLost bool
}

func nodeFactsOf(n *modelv1.Node) *nodeFacts {
	f := &nodeFacts{
		version:  n.GetMeta().GetVersion(),
		place:    schedule.NodeOf(n),
		rebooted: n.GetStatus().GetRebootedAt(), volumesIndex: n.GetVolumesIndex(), leaseEnded: n.GetLeaseEnded(),
		history: string(n.GetDescription().GetHistory()),
		reap: reap.Node{
			Down:      n.GetStatus().GetState() == modelv1.NodeState_NODE_STATE_DOWN,
			Stopped:   HasStopped(n.GetStatus()),
			LostSince: n.GetStatus().GetLostSince(),
		},
	}
	if n.GetMembership() == modelv1.Membership_MEMBERSHIP_PENDING {
		f.pending, f.place.State = true, modelv1.NodeState_NODE_STATE_UNKNOWN
	}
	f.probablyLost = f.place.State == modelv1.NodeState_NODE_STATE_UNKNOWN && phrase.IsProbablyLost(n.GetStatus().GetMessage())
	name := n.GetSpec().GetName()
	if name == "" {
		name = f.place.Hostname
	}
	if name == "" {
		name = f.place.ID.Short()
	}
	f.plan = orchestrate.Node{ID: f.place.ID, Name: name, State: f.place.State, Availability: f.place.Availability,
		JoinedAt: n.GetMeta().GetCreatedAt(), Forced: n.GetLeaveForced(), ShutsDown: f.place.Stopping}
	if !f.place.Stopping { // else its tasks do not serve much longer
		f.plan.LeaveBy = n.GetLeaveBy()
	}
	if f.place.Stopping && f.plan.Availability != modelv1.Availability_AVAILABILITY_DRAIN {
		// A host that shuts down keeps the tasks that it is still stopping.
		f.plan.Availability = modelv1.Availability_AVAILABILITY_PAUSE
	}
	if f.strands = n.GetStatus().GetDataPathFault().GetStuck() && f.place.Unreachable && !f.reap.Down; f.strands {
		f.plan.Sickness = nodefault.Restricting(n, nodefault.LastChoiceWithNetworks).Refusal.One
	}
	if f.cause = sickness.OfNode(n.GetStatus()); f.cause != 0 {
		f.sick, f.plan.Sickness = n.GetStatus(), sickness.Describe(f.cause).Text
	}
	if f.place.Condition != 0 {
		f.plan.Condition, _ = schedule.ConditionText(f.place.Condition)
	}
	return f
}

// HasStopped reports whether a node has announced the end of its containers before it became Down. Package dispatch deletes the
// announcement of a shutdown whose end the node has not reported.
func HasStopped(s *modelv1.NodeStatus) bool {
	switch s.GetFarewell() {
	case modelv1.Farewell_FAREWELL_HOST_DOWN, modelv1.Farewell_FAREWELL_LEAVING:
		return s.GetState() == modelv1.NodeState_NODE_STATE_DOWN
	}
	return false
}

// newWatcher returns a watcher with every service dirty.
func newWatcher(s *store.Store) *watcher {
	w := &watcher{
		store: s,
		watch: s.Watch(store.Key{Kind: store.KindService}, store.Key{Kind: store.KindTask}, store.Key{Kind: store.KindTeam},
			store.Key{Kind: store.KindNode}, store.Key{Kind: store.KindCluster}, store.Key{Kind: store.KindNetwork}, store.Key{Kind: store.KindVolume},
			store.Key{Kind: store.KindClusterVolume}),
		storageFollowers: make(map[id.ID]struct{}), decidedStops: make(map[id.ID]map[id.ID]time.Time),
		dirty: make(map[id.ID]struct{}), wakes: make(map[id.ID]time.Time), stuckAt: make(map[id.ID]time.Time),
		unplaced: make(map[id.ID]bool), globals: make(map[id.ID]map[id.ID]string), emptier: make(map[id.ID]struct{}),
	}
	w.reset(s.Snapshot())
	return w
}

func (w *watcher) close() { w.watch.Close() }

func (w *watcher) mark(services ...id.ID) {
	for _, s := range services {
		w.dirty[s] = struct{}{}
	}
}

// reset marks every service dirty and reads every node again.
func (w *watcher) reset(snap *store.Snapshot) {
	for s := range snap.Services() {
		w.mark(id.Of(s.GetId()))
	}
	w.nodes, w.lastAddresses = make(map[id.ID]*nodeFacts), make(map[id.ID]netip.Addr)
	w.storageReports = make(map[id.ID]storageReport)
	for n := range snap.Nodes() {
		f := nodeFactsOf(n)
		w.nodes[f.place.ID], w.storageReports[f.place.ID] = f, storageReportOf(n)
	}
}

// update processes the changes since the last call. It returns a snapshot that contains
// them.
func (w *watcher) update() *store.Snapshot {
	changes, reset := w.watch.Take()
	snap := w.store.Snapshot() // after Take, so that it contains these changes
	w.now, w.clock = snap.Now(), time.Time{}
	if clock := time.Now(); clock.Before(w.now) {
		w.clock = clock
	}
	if reset {
		w.reset(snap)
	}
	for _, c := range changes {
		w.apply(snap, c)
	}
	for node := range w.emptier {
		w.markServicesOn(snap, node)
	}
	clear(w.emptier)
	select {
	case <-w.heard: // a busy loop does not reach the select in wait
		w.markDecidedStops()
	default:
	}
	for service, at := range w.wakes {
		if !at.After(w.now) {
			delete(w.wakes, service)
			w.mark(service)
		}
	}
	return snap
}

func (w *watcher) apply(snap *store.Snapshot, c store.Change) {
	switch c.Kind {
	case store.KindService:
		w.mark(c.ID())
	case store.KindTask:
		w.mark(c.Service)
		t := snap.Task(c.ID())
		if len(w.storageFollowers) > 0 && concernsStorage(snap, t) {
			w.markStorageFollowers()
		}
		if t == nil || t.Terminal() {
			w.markWaitingForResources()
			if f := w.nodes[c.Node]; f != nil && f.plan.LeaveBy > w.now.UnixNano() {
				w.emptier[c.Node] = struct{}{}
			}
		}
	case store.KindNode:
		w.applyNode(snap, c.ID())
	case store.KindVolume:
		w.applyVolume(snap, c)
	case store.KindClusterVolume:
		w.markStorageFollowers()
	case store.KindNetwork:
		if snap.Network(c.ID()) == nil {
			delete(w.lastAddresses, c.ID())
		}
		for v := range snap.ClaimsOn(store.InUse(store.KindNetwork), c.ID().String()+"/") { // it can have more addresses
			w.mark(id.Of(v.GetOwner()))
		}
	case store.KindCluster, store.KindTeam:
		for s := range snap.Services() {
			w.mark(id.Of(s.GetId()))
		}
	}
}

// applyVolume marks the services that wait for a pinned volume. The end of a pin can also free the
// records of tasks that the volume has kept.
func (w *watcher) applyVolume(snap *store.Snapshot, c store.Change) {
	if c.Deleted {
		for s := range snap.Services() {
			w.mark(id.Of(s.GetId()))
		}
	}
	for service := range w.unplaced {
		w.mark(service)
	}
}

// concernsStorage reports whether t has a cluster volume or runs a node plugin. A deleted task, which is nil, may have.
func concernsStorage(snap *store.Snapshot, t *store.Task) bool {
	return t == nil || len(t.ClusterVolumes) > 0 || pluginDriver(snap, revision{t.Service, t.Revision}) != ""
}

// markStorageFollowers marks the services that depend on cluster volumes. Their next outcome adds them again.
func (w *watcher) markStorageFollowers() {
	maps.Copy(w.dirty, w.storageFollowers)
	clear(w.storageFollowers)
}

// markWaitingForResources marks the services that wait for free resources.
func (w *watcher) markWaitingForResources() {
	for service, tight := range w.unplaced {
		if tight {
			w.mark(service)
		}
	}
}

// applyNode marks the services that a change of the node can affect. It ignores changes
// that planning does not use, such as heartbeats.
func (w *watcher) applyNode(snap *store.Snapshot, node id.ID) {
	var f *nodeFacts
	if n := snap.Node(node); n != nil {
		f = nodeFactsOf(n)
	}
	if report := storageReportOf(snap.Node(node)); !report.equal(w.storageReports[node]) {
		w.storageReports[node] = report
		w.markStorageFollowers()
	}
	old := w.nodes[node]
	if old != nil && old.hasStuckContainer() {
		w.stuckAt[node] = w.now
	}
	if f == nil {
		delete(w.nodes, node)
		delete(w.stuckAt, node)
		delete(w.storageReports, node)
	} else {
		w.nodes[node] = f
	}
	if f != nil && old != nil && f.sick == old.sick && reflect.DeepEqual(f, old) {
		return
	}
	w.markServicesOn(snap, node)
	w.markStorageFollowers()
	for service := range w.unplaced {
		w.mark(service)
	}
	for service := range w.globals {
		w.mark(service)
	}
}

func (w *watcher) markServicesOn(snap *store.Snapshot, node id.ID) {
	for t := range snap.TasksByNode(node) {
		w.mark(t.Service)
	}
}

// takeDirty returns the dirty services and clears the set. Those that the last round did
// not reach come first; the others are sorted by id.
func (w *watcher) takeDirty() []id.ID {
	for _, s := range w.postponed {
		delete(w.dirty, s)
	}
	out := append(w.postponed, sortedIDs(w.dirty)...)
	clear(w.dirty)
	w.postponed = nil
	return out
}

// postpone keeps services for the next round.
func (w *watcher) postpone(services []id.ID) {
	w.postponed = services
	w.mark(services...)
}

// recordOutcome records the outcome of planning the service. It reports whether nodes refuse the
// tasks of a global service, and their reasons have changed.
func (w *watcher) recordOutcome(service id.ID, o outcome) (newRefusals bool) {
	newRefusals = len(o.refusals) > 0 && !maps.Equal(o.refusals, w.globals[service])
	delete(w.wakes, service)
	delete(w.unplaced, service)
	delete(w.globals, service)
	delete(w.storageFollowers, service)
	delete(w.decidedStops, service)
	if len(o.decidedStops) > 0 {
		w.decidedStops[service] = o.decidedStops
	}
	if o.followsStorage {
		w.storageFollowers[service] = struct{}{}
	}
	if !o.wake.IsZero() {
		w.wakes[service] = o.wake
	}
	if o.unplaced {
		w.unplaced[service] = o.lacksResources
	}
	if o.global {
		w.globals[service] = o.refusals
	}
	return newRefusals
}

// wait returns after pause, and then when a service is dirty, a change arrives, a timer
// expires or ctx ends.
func (w *watcher) wait(ctx context.Context, pause time.Duration) {
	if pause > 0 && !sleep(ctx, pause) {
		return
	}
	if len(w.dirty) > 0 {
		return
	}
	var next time.Time
	for _, at := range w.wakes {
		if next.IsZero() || at.Before(next) {
			next = at
		}
	}
	var due <-chan time.Time
	if !next.IsZero() {
		// Plans use log time, which can be ahead of the local clock, so the timer does
		// too.
		t := time.NewTimer(max(next.Sub(w.store.Now()), 0))
		defer t.Stop()
		due = t.C
	}
	select {
	case <-ctx.Done():
	case <-w.watch.C():
	case <-w.heard:
		w.markDecidedStops()
	case <-due:
	}
}

// awaitChangeAfter waits at most for limit, until the state has a change after the given index. It returns at once if
// services are left from the last round.
func (w *watcher) awaitChangeAfter(ctx context.Context, index uint64, limit time.Duration) {
	if limit <= 0 || len(w.dirty) > 0 || w.store.Snapshot().Index() > index {
		return
	}
	select {
	case <-ctx.Done():
	case <-w.watch.C():
	case <-time.After(limit):
	}
}

// sleep waits for d. It returns false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-t.C:
		return true
	}
}
