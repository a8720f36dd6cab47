package dispatch

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/exclusive"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// errClosed means that this manager has stopped leading.
var errClosed = errors.New("this manager is no longer the leader")

// An aggregator collects the heartbeats and reports of all nodes on the leader. It receives
// them from the leader's own sessions and, through relay connections, from the other
// managers.
type aggregator struct {
	cfg Config
	// term is the term in which this manager leads.
	term uint64
	// watch has the changes of nodes and of the cluster since the constructor read them.
	watch *store.Watch

	mu            sync.Mutex // guards the fields below; never held during I/O
	leases        *leases
	exclusive     *exclusive.Leases
	descriptions  map[id.ID]*modelv1.NodeDescription
	withheld      map[id.ID]withheldDescription         // see storable
	generations   map[id.ID][]*modelv1.VolumeGeneration // see queueGenerations
	keys          nextKeys
	reportBatches []*reportBatch // batches of reports, oldest first; all but the last are full
	lastCommit    time.Time      // start of the last commit
	events        []*logv1.Event // events for clients that watch the cluster
	// cluster is the cluster object whose settings apply. clearedVersion is the version for which the end of former
	// leases was queued.
	cluster        *modelv1.Cluster
	clearedVersion uint64
	// endedLeases are the operations of the next commit that record the end of leases.
	endedLeases []*logv1.Operation
	// announcements are the announcements to acknowledge after the next commit.
	announcements []committedAnnouncement
	relayConns    map[*relayConn]struct{}
	// bySession has the connection of the manager that has the newest session of a node.
	bySession map[id.ID]*relayConn
	interval  time.Duration // between two barriers that verify the leadership
	closed    bool

	wake              chan struct{}   // capacity 1: there is something to commit
	toConfirm         chan struct{}   // capacity 1: there are heartbeats to confirm
	intervalShortened chan struct{}   // capacity 1: interval is shorter than before
	heard             chan<- struct{} // that of Server.Heard
}

// newAggregator returns the aggregator of a new leader. Each node in the store gets a full
// lease. The caller must call run.
func newAggregator(cfg Config) *aggregator {
	watch := cfg.Store.Watch(store.Key{Kind: logv1.Kind_KIND_NODE}, store.Key{Kind: logv1.Kind_KIND_CLUSTER})
	snap := cfg.Store.Snapshot() // after Watch, so that no change is missed
	agg := &aggregator{
		cfg:               cfg,
		watch:             watch,
		leases:            newLeases(defaultLease, true),
		exclusive:         exclusive.New(leaseTick, snap.Cluster(), snap.Nodes()),
		term:              cfg.Raft.Term(),
		descriptions:      make(map[id.ID]*modelv1.NodeDescription),
		withheld:          make(map[id.ID]withheldDescription),
		generations:       make(map[id.ID][]*modelv1.VolumeGeneration),
		relayConns:        make(map[*relayConn]struct{}),
		bySession:         make(map[id.ID]*relayConn),
		wake:              make(chan struct{}, 1),
		toConfirm:         make(chan struct{}, 1),
		intervalShortened: make(chan struct{}, 1),
	}
	agg.applySettings(snap)
	agg.syncNodes(snap)
	return agg
}

// applySettings applies the cluster's settings.
func (agg *aggregator) applySettings(snap *store.Snapshot) {
	spec := snap.Cluster().GetSpec()
	agg.leases.leaseTicks = ticks(orDefault(spec.GetLease(), defaultLease))
	agg.leases.lateTicks = lateTicks(clusterspec.Heartbeat(spec))
	agg.leases.massFailureGuard = !spec.GetMassExpiryGuardOff()
	agg.cluster = snap.Cluster()
	// This version of the cluster can wait for nodes whose removal the watch has not delivered yet.
	agg.exclusive.Retain(func(node id.ID) bool { return snap.Node(node) != nil })
	agg.exclusive.SetCluster(agg.cluster)
	interval := confirmIntervalOf(orDefault(spec.GetHeartbeatPeriod(), defaultHeartbeat), orDefault(spec.GetLease(), defaultLease))
	if interval < agg.interval {
		notify(agg.intervalShortened)
	}
	agg.interval = interval
	agg.addWithheld(snap)
	for node := range agg.leases.nodes { // the feature level can have risen
		agg.leases.applyHealth(snap, node, agg.now())
	}
}

func orDefault(nanos int64, d time.Duration) time.Duration {
	if nanos > 0 {
		return time.Duration(nanos)
	}
	return d
}

// syncNodes adds leases for new nodes in the store, and removes those of deleted nodes.
func (agg *aggregator) syncNodes(snap *store.Snapshot) {
	for node := range agg.leases.nodes {
		if snap.Node(node) == nil {
			agg.removeNode(node)
		}
	}
	for n := range snap.Nodes() {
		if node, err := id.FromBytes(n.GetId()); err == nil && isAccepted(n) {
			agg.leases.track(node, n)
		}
	}
}

// isAccepted reports whether a node can have a session. A pending node has no certificate, so its
// silence means nothing.
func isAccepted(n *modelv1.Node) bool {
	return n != nil && n.GetMembership() != modelv1.Membership_MEMBERSHIP_PENDING
}

// run updates the leases and commits reports until ctx ends.
func (agg *aggregator) run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return agg.tick(ctx) })
	g.Go(func() error { return agg.commit(ctx) })
	g.Go(func() error { return agg.confirm(ctx) })
	g.Go(func() error { return agg.watchStore(ctx) })
	g.Go(func() error { return agg.watchClock(ctx) })
	err := g.Wait()
	agg.close()
	if ctx.Err() != nil && (err == nil || errors.Is(err, context.Canceled)) {
		return nil
	}
	return err
}

// watchStore updates the leases when nodes or the cluster's settings change.
func (agg *aggregator) watchStore(ctx context.Context) error {
	defer agg.watch.Close()
	for {
		changes, reset := agg.watch.Take()
		snap := agg.cfg.Store.Snapshot()
		agg.mu.Lock()
		if reset {
			agg.applySettings(snap)
			agg.syncNodes(snap)
		}
		for _, c := range changes {
			agg.applyChange(snap, c)
		}
		agg.mu.Unlock()
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-agg.watch.C():
		}
	}
}

// applyChange applies one change of a node or of the cluster's settings.
func (agg *aggregator) applyChange(snap *store.Snapshot, c store.Change) {
	if c.Kind == logv1.Kind_KIND_CLUSTER {
		agg.applySettings(snap)
		return
	}
	node, err := id.FromBytes(c.Key)
	if err != nil {
		return
	}
	if n := snap.Node(node); isAccepted(n) {
		agg.leases.track(node, n)
	} else {
		agg.removeNode(node)
	}
}

// removeNode removes a node without a record. The caller holds agg.mu.
func (agg *aggregator) removeNode(node id.ID) {
	agg.leases.remove(node)
	delete(agg.bySession, node)
	if agg.cfg.Store.Snapshot().Node(node) == nil { // not only revoked
		agg.exclusive.Forget(node)
	}
}

func (agg *aggregator) tick(ctx context.Context) error {
	t := time.NewTicker(leaseTick)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-t.C:
		}
		agg.mu.Lock()
		deferred := agg.leases.tick(agg.now())
		agg.leases.judgeDataPath(agg.cfg.Store.Snapshot(), agg.now())
		agg.followRenames(agg.cfg.Store.Snapshot())
		agg.exclusive.Tick()
		agg.endLeases(agg.cfg.Store.Snapshot())
		agg.keys.share(agg.cfg.Store.Snapshot(), agg.leases, agg.now())
		if deferred > 0 {
			agg.events = append(agg.events, &logv1.Event{Type: "swarm", Action: "losses-deferred",
				Reason:     "most nodes stopped responding at the same time: their tasks are replaced one lease later",
				Attributes: map[string]string{"nodes": strconv.Itoa(deferred)}})
		}
		agg.mu.Unlock()
		if deferred > 0 {
			agg.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "most nodes stopped responding at the same time, waiting one more lease before replacing their tasks",
				slog.Int("nodes", deferred))
		}
		notify(agg.wake)
	}
}

// now returns the time for statuses. It is never behind log time.
func (agg *aggregator) now() time.Time { return agg.cfg.Store.Now() }

// connect registers a relay connection of manager.
func (agg *aggregator) connect(manager id.ID) (*relayConn, error) {
	c := &relayConn{manager: manager, confirmed: make(map[id.ID]*dispatchv1.HeartbeatAck), wake: make(chan struct{}, 1)}
	agg.mu.Lock()
	defer agg.mu.Unlock()
	if agg.closed {
		return nil, errClosed
	}
	agg.relayConns[c] = struct{}{}
	return c, nil
}

func (agg *aggregator) disconnect(c *relayConn) {
	agg.mu.Lock()
	defer agg.mu.Unlock()
	delete(agg.relayConns, c)
	maps.DeleteFunc(agg.bySession, func(_ id.ID, of *relayConn) bool { return of == c })
}

func (agg *aggregator) close() {
	agg.mu.Lock()
	defer agg.mu.Unlock()
	agg.closed = true
	for c := range agg.relayConns {
		notify(c.wake)
	}
}

// isClosed reports whether the aggregator is closed.
func (agg *aggregator) isClosed() bool {
	agg.mu.Lock()
	defer agg.mu.Unlock()
	return agg.closed
}

// handle handles one message from a relay connection.
func (agg *aggregator) handle(c *relayConn, req *dispatchv1.RelayRequest) error {
	now := agg.now()
	agg.mu.Lock()
	defer agg.mu.Unlock()
	if agg.closed {
		return errClosed
	}
	if req.GetClock() != 0 {
		c.offset = time.Until(time.Unix(0, req.GetClock()))
	}
	for _, l := range req.GetLiveness() {
		if err := agg.handleLiveness(c, l, now); err != nil {
			return err
		}
	}
	for _, r := range req.GetRefused() {
		agg.recordRefused(r)
	}
	if len(req.GetReports()) > 0 {
		agg.queueReports(c, req)
	}
	notify(agg.wake)
	return nil
}

// queueDescription lets the next commit write the description of a node.
func (agg *aggregator) queueDescription(node id.ID, desc *modelv1.NodeDescription) {
	agg.descriptions[node] = desc
	if ls := agg.leases.nodes[node]; ls != nil {
		ls.description = desc
	}
}

func (agg *aggregator) handleLiveness(c *relayConn, l *dispatchv1.Liveness, now time.Time) error {
	node, err := id.FromBytes(l.GetNode())
	if err != nil {
		return fmt.Errorf("liveness from manager %s: %w", c.manager, err)
	}
	if agg.leases.nodes[node] == nil {
		// The node has just enrolled, and the watch has not delivered its record yet.
		if n := agg.cfg.Store.Snapshot().Node(node); n != nil {
			agg.leases.track(node, n)
		}
	}
	r := livenessReport{
		node: node, boot: l.GetBoot(), session: l.GetSession(), age: time.Duration(max(0, l.GetAge())),
		ended: l.GetEnded(), farewell: l.GetFarewell(), stopping: l.GetStopping(), address: l.GetObservedAddress(), certGeneration: l.GetCertificateGeneration(),
		opening: l.GetHeartbeat() <= 1, applied: l.GetApplied(),
	}
	if l.GetClockAhead() != 0 { // convert the difference to this manager's clock
		r.clockAhead, r.clockBy = time.Duration(l.GetClockAhead())+c.offset, agg.cfg.Self
	}
	agg.describeClaim(node, l, &r)
	newest := agg.leases.handle(r, now)
	if r.ended && r.farewell != 0 { // also if there is a newer session
		a := committedAnnouncement{conn: c, node: node, session: r.session}
		if newest {
			a.lease = agg.restartLease(r)
		}
		agg.announcements = append(agg.announcements, a)
	}
	if !newest {
		return nil
	}
	if desc := l.GetDescription(); desc != nil {
		// A new session writes the status anyway. The store may still lack a recent
		// description from another machine with the same identity, so it cannot show that
		// desc is unchanged. After a restore, the first description counts even if it is unchanged.
		snap := agg.cfg.Store.Snapshot()
		desc = agg.queueGenerations(snap, node, desc)
		desc = withLastInventory(agg.storable(snap, node, desc), snap.Node(node))
		n, ls := snap.Node(node), agg.leases.nodes[node]
		changed := !proto.Equal(desc, n.GetDescription()) || ls.description != nil && !proto.Equal(desc, ls.description)
		if _, written := agg.leases.dirty[node]; written || changed || snap.AwaitsVolumes(n) {
			agg.queueDescription(node, desc)
		}
	}
	if r.ended {
		delete(agg.bySession, node)
		return nil
	}
	agg.bySession[node] = c
	ls := agg.leases.nodes[node]
	if l.GetConditions() != nil {
		ls.health = l.GetConditions()
	}
	if l.GetConditions() != nil || len(ls.status.GetUnresponsiveTasks()) > 0 { // a task of keepEnded can have ended
		agg.leases.applyHealth(agg.cfg.Store.Snapshot(), node, now)
	}
	if !agg.leases.stalled(ls) {
		agg.recordHeard(ls, time.Now().Add(-r.age))
		c.addUnconfirmed(node, &dispatchv1.HeartbeatAck{
			Node: l.GetNode(), Session: l.GetSession(), Heartbeat: l.GetHeartbeat(), Exclusive: agg.renewExclusive(node, r.age),
		})
		notify(agg.toConfirm)
	}
	return nil
}

// notify sends to c without blocking. One pending value is enough.
func notify(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
