// Package netstate prepares the state of container networks that a manager sends to its nodes.
//
// The manager runs one Networks, and opens a Session for each session of an agent. For each message it calls Refresh and
// then Next, which returns what has changed for that node. Package dispatch sends the messages.
//
// A node with a task in a network receives the other tasks, services and nodes of this network. Every node receives the
// services that publish ports, with their tasks, and the tasks to which a floating address forwards host ports.
// A node with a task of a team also receives that team and the addresses of all nodes.
// While any service needs the data path, every node also receives a few neighbors, which it probes.
//
// Invariant: the networks that Refresh reads are not older than the tasks of the node in the snapshot that it returns.
package netstate

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The kinds of objects in a NetworkState.
const (
	kindNetwork = dispatchv1.ObjectKind_OBJECT_KIND_NETWORK
	kindPeer    = dispatchv1.ObjectKind_OBJECT_KIND_NETWORK_PEER
	kindTask    = dispatchv1.ObjectKind_OBJECT_KIND_NETWORK_TASK
	kindService = dispatchv1.ObjectKind_OBJECT_KIND_NETWORK_SERVICE
	kindTeam    = dispatchv1.ObjectKind_OBJECT_KIND_NETWORK_TEAM
	kindHost    = dispatchv1.ObjectKind_OBJECT_KIND_NETWORK_HOST
)

// Networks has the objects that nodes need, in one set for each scope. It reads a record of the
// store once after each change, and all sessions of the manager share the result: a session
// compares the sets of its node with those that it has sent.
//
// Invariant: the set of a scope has an object exactly while a task, service or node needs it there,
// and all sets have the same version of an object. A node that has left a network stays for a time.
type Networks struct {
	store *store.Store
	stay  time.Duration // see stayTime

	mu       sync.Mutex   // guards the fields below; held for memory only
	watch    *store.Watch // nil before the first use
	index    uint64       // of the newest snapshot that was read
	sets     map[networkScope]*networkSet
	objects  map[objectKey]*usedObject
	nodes    map[id.ID]networkNode // with a number
	sessions map[*Session]struct{}
	hasHosts bool // objects has the hosts, from the first task of a team or the first limited port on
	changed  bool // a set has changed since the sessions were woken
	// changedAt is the time of the newest change in Unix nanoseconds: the log time of the snapshot, or when a node
	// was removed after its stay.
	changedAt  int64
	departures []departure // in the order of their time
	neighbors  neighborhood
	// crossingUses counts the uses of objects in scopes that cross nodes. Peers do not count, because they stay after the last task.
	crossingUses int
	// floatingPorts has the host ports at the floating addresses, by service.
	floatingPorts map[id.ID]floatingPorts
	// limited has the services with a limited port in their spec or in a revision.
	limited map[id.ID]bool
	// kept has the tasks that are to run on a node that is Down. Their objects depend on the other tasks of their services.
	kept map[id.ID]bool
}

// New returns the networks of the state in s.
func New(s *store.Store) *Networks { return &Networks{store: s, stay: stayTime} }

// A networkNode has the parts of a node's record on which the objects of its tasks depend. It is zero for
// a node without a number.
type networkNode struct {
	number   uint32
	stopping bool // the host shuts down
	down     bool
	// sick is the status of a node with unresponsive tasks, else nil. A changed status is another pointer.
	sick *modelv1.NodeStatus
	// These are the values for placeholders in the host names of tasks.
	hostname, system, architecture string
}

func networkNodeOf(n *modelv1.Node) networkNode {
	if n.GetNumber() == 0 {
		return networkNode{}
	}
	d := n.GetDescription()
	node := networkNode{
		number: n.GetNumber(), stopping: n.GetStatus().GetFarewell() == modelv1.Farewell_FAREWELL_HOST_DOWN,
		down:     n.GetStatus().GetState() == modelv1.NodeState_NODE_STATE_DOWN,
		hostname: d.GetHostname(), system: d.GetOs(), architecture: d.GetArchitecture(),
	}
	if len(n.GetStatus().GetUnresponsiveTasks()) > 0 {
		node.sick = n.GetStatus()
	}
	return node
}

// A usedObject is an object that nodes need.
type usedObject struct {
	current *networkObject // nil if the store has no record for it
	uses    []networkUse
	scopes  []networkScope // scopesOf the current object
}

// A networkUse is the number of objects that need an object in one scope.
type networkUse struct {
	scope networkScope
	users int       // 0 for a node that stays
	left  time.Time // when the node had its last task there; zero if it has always had one
}

// use returns the place of a scope in uses, or -1.
func (u *usedObject) use(s networkScope) int {
	return slices.IndexFunc(u.uses, func(v networkUse) bool { return v.scope == s })
}

// Run wakes the sessions after each change of their networks, until ctx ends.
func (n *Networks) Run(ctx context.Context) error {
	for {
		n.mu.Lock()
		snap := n.update()
		var over <-chan time.Time // nil: no node stays
		if left := n.endStays(time.Now()); left > 0 {
			over = time.After(left)
		}
		n.updateNeighbors(snap) // the last set of a network can end with a stay
		n.wakeSessions()
		changes := n.watch.C()
		n.mu.Unlock()
		select {
		case <-ctx.Done():
			n.watch.Close()
			return ctx.Err()
		case <-changes:
		case <-over:
		}
	}
}

// update reads all changed records and returns the snapshot that it has read. The caller holds
// n.mu, as for the methods below.
func (n *Networks) update() *store.Snapshot {
	first := n.watch == nil
	if first {
		n.watch = n.store.Watch(store.Key{Kind: store.KindTask}, store.Key{Kind: store.KindNode}, store.Key{Kind: store.KindCluster},
			store.Key{Kind: store.KindService}, store.Key{Kind: store.KindRevision}, store.Key{Kind: store.KindNetwork}, store.Key{Kind: store.KindTeam})
		n.sets, n.objects, n.nodes = make(map[networkScope]*networkSet), make(map[objectKey]*usedObject), make(map[id.ID]networkNode)
		n.limited, n.kept = make(map[id.ID]bool), make(map[id.ID]bool)
	}
	changes, reset := n.watch.Take()
	snap := n.store.Snapshot()
	if first || reset || slices.ContainsFunc(changes, func(c store.Change) bool { return c.Kind == store.KindTeam }) {
		n.readAll(snap)
	} else {
		for _, c := range changes {
			n.readChanged(snap, c)
		}
		if len(changes) > 0 {
			for x := range n.kept {
				n.read(snap, taskKey(x))
			}
		}
	}
	if first || reset || slices.ContainsFunc(changes, func(c store.Change) bool { return c.Kind != store.KindTask }) {
		n.updateFloatingPorts(snap)
	}
	n.updateNeighbors(snap)
	n.index, n.changedAt = snap.Index(), snap.LogTime().UnixNano()
	return snap
}

// readChanged reads a changed record. The objects of tasks also depend on their nodes and services.
func (n *Networks) readChanged(snap *store.Snapshot, c store.Change) {
	// A snapshot can be ahead of the watch. Then tasks may have been read with this version of
	// the record, or with one that this method never sees.
	seen := c.Index <= n.index
	switch c.Kind {
	case store.KindTask:
		n.read(snap, taskKey(c.ID()))
	case store.KindNetwork: // it can get more subnets
		n.read(snap, objectKey{kind: kindNetwork, id: c.ID()})
	case store.KindNode:
		n.readHost(snap, c.Key)
		if n.readNode(snap, c.ID()) || seen {
			n.readTasks(snap, snap.TasksByNode(c.ID()))
		}
	case store.KindService, store.KindRevision:
		k := serviceKey(c.ID())
		had := n.objects[k].publishes()
		n.read(snap, k)
		changesPorts := n.readLimits(snap, c.ID()) || n.objects[k].publishes() != had
		if changesPorts || seen || hasHostnamePlaceholders(snap, c.ID()) {
			n.readTasks(snap, snap.TasksByService(c.ID()))
		}
	}
}

// readAll reads everything again, because changes were lost or objects can have another team.
func (n *Networks) readAll(snap *store.Snapshot) {
	for x := range n.limited { // it can be gone
		n.readLimits(snap, x)
	}
	for k := range n.objects {
		n.read(snap, k)
	}
	n.readHosts(snap)
	for x := range n.nodes {
		n.readNode(snap, x)
	}
	for v := range snap.NodesByNumber() {
		x, _ := id.FromBytes(v.GetId()) // the store has checked it
		n.readNode(snap, x)
		n.readTasks(snap, snap.TasksByNode(x))
	}
	for svc := range snap.Services() {
		x, _ := id.FromBytes(svc.GetId())
		n.read(snap, serviceKey(x))
		n.readLimits(snap, x)
	}
}

// readNode reads a node and reports whether the objects of its tasks can have changed with it.
func (n *Networks) readNode(snap *store.Snapshot, node id.ID) bool {
	was, now := n.nodes[node], networkNodeOf(snap.Node(node))
	n.neighbors.nodesChanged = true
	n.read(snap, peerKey(now.number))
	if !canPassOn(snap.Node(node)) {
		n.endStay(peerKey(now.number))
	}
	if was == now {
		return false
	}
	delete(n.nodes, node)
	if now.number != 0 {
		n.nodes[node] = now
	}
	if was.number != now.number {
		if now.number != 0 {
			n.use(snap, networkScope{kind: publishing}, peerKey(now.number), 1)
		}
		if was.number != 0 {
			n.endStay(peerKey(was.number))
			n.use(snap, networkScope{kind: publishing}, peerKey(was.number), -1)
		}
	}
	return true
}

func (n *Networks) readTasks(snap *store.Snapshot, tasks iter.Seq[*store.Task]) {
	for t := range tasks {
		if len(t.Attachments) > 0 {
			n.read(snap, taskKey(t.ID))
		}
	}
}

// read reads the record of an object. If its content has changed, it replaces the object in all
// sets, and counts it as a user of the objects that it needs now.
func (n *Networks) read(snap *store.Snapshot, k objectKey) {
	u, content := n.objects[k], contentOf(snap, k)
	n.noteKept(snap, k)
	n.addFloatingPorts(snap, k, content)
	n.addLimitsOfHost(snap, k, content)
	if proto.Equal(content, u.content()) {
		return
	}
	if u == nil {
		u = &usedObject{}
		n.objects[k] = u
	}
	was := *u
	u.current, u.scopes = nil, scopesOf(snap, content)
	if content != nil {
		u.current = &networkObject{key: k, content: content}
	}
	for _, v := range u.uses {
		n.set(v.scope, k, u.current)
	}
	n.useAll(snap, k, content, u.scopes, 1) // before the release, so that objects that both need stay
	n.useAll(snap, k, was.content(), was.scopes, -1)
	n.useTeam(snap, content, 1)
	n.useTeam(snap, was.content(), -1)
	n.readHostPorts(snap, content, was.content())
	if len(u.uses) == 0 {
		delete(n.objects, k)
	}
}

// noteKept updates the entry of an object in n.kept.
func (n *Networks) noteKept(snap *store.Snapshot, k objectKey) {
	if k.kind != kindTask {
		return
	}
	if t := snap.Task(k.id); t.HoldsReplica() && networkNodeOf(snap.Node(t.Node)).down {
		n.kept[k.id] = true
	} else {
		delete(n.kept, k.id)
	}
}

// useAll adds by to the users of an object and of those to which it refers, in each of the scopes.
func (n *Networks) useAll(snap *store.Snapshot, k objectKey, content proto.Message, scopes []networkScope, by int) {
	for _, s := range scopes {
		n.use(snap, s, k, by)
		t, ok := content.(*dispatchv1.NetworkTask)
		if !ok {
			continue
		}
		service, _ := id.FromBytes(t.GetService()) // networkTask has encoded it
		n.use(snap, s, serviceKey(service), by)
		n.use(snap, s, peerKey(t.GetNode()), by)
		if !s.network.IsZero() {
			n.use(snap, s, objectKey{kind: kindNetwork, id: s.network}, by)
		}
	}
}

// use adds by to the users of an object in a scope.
func (n *Networks) use(snap *store.Snapshot, s networkScope, k objectKey, by int) {
	u := n.objects[k]
	unknown := u == nil
	if unknown {
		u = &usedObject{}
		n.objects[k] = u
	}
	i := u.use(s)
	if i < 0 {
		i = len(u.uses)
		u.uses = append(u.uses, networkUse{scope: s})
		n.set(s, k, u.current)
	}
	if k.kind != kindPeer && s.crossesNodes() {
		n.crossingUses += by
	}
	if u.uses[i].users += by; u.uses[i].users == 0 && !n.stays(snap, k, &u.uses[i]) {
		n.release(k, u, i)
	}
	if unknown {
		n.read(snap, k)
	}
}

// release removes an object from the set of the use with the number i.
func (n *Networks) release(k objectKey, u *usedObject, i int) {
	s := u.uses[i].scope
	u.uses = slices.Delete(u.uses, i, i+1)
	n.set(s, k, nil)
	if len(u.uses) == 0 {
		delete(n.objects, k)
	}
}

// set replaces an object in the set of a scope. Nil removes it.
func (n *Networks) set(s networkScope, k objectKey, o *networkObject) {
	was := n.sets[s]
	now := was.with(k, o)
	if now == was {
		return
	}
	n.sets[s], n.changed = now, true
	if now == nil {
		delete(n.sets, s)
	}
}

// wakeSessions wakes the sessions whose sets have changed since they read them.
func (n *Networks) wakeSessions() {
	if !n.changed {
		return
	}
	n.changed = false
	for v := range n.sessions {
		if slices.ContainsFunc(v.current, func(x nodeNetwork) bool { return n.sets[x.scope] != x.set }) {
			v.changedAt = cmp.Or(v.changedAt, n.changedAt)
			select {
			case v.wake <- struct{}{}:
			default: // already woken
			}
		}
	}
}

// ofNode returns the sets that a node needs.
func (n *Networks) ofNode(number uint32) nodeNetworks {
	if number == 0 {
		return nil
	}
	var uses []networkUse
	if u := n.objects[peerKey(number)]; u != nil {
		uses = u.uses // by the tasks of the node, and by itself
	}
	out := make(nodeNetworks, 0, len(uses)+1)
	add := func(s networkScope) { out = append(out, nodeNetwork{s, n.sets[s]}) }
	add(networkScope{kind: published})
	for _, v := range uses {
		switch v.scope.kind {
		case publishing, neighborsOfNode: // by itself, and by other nodes
		case published:
			add(networkScope{kind: publishing})
		default:
			add(v.scope)
		}
	}
	return out
}
