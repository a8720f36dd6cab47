package netstate

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/floatingspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// nodeNetworks has the sets that one node needs.
type nodeNetworks []nodeNetwork

type nodeNetwork struct {
	scope networkScope
	set   *networkSet
}

// byScope returns the sets by their scope.
func (n nodeNetworks) byScope() map[networkScope]*networkSet {
	sets := make(map[networkScope]*networkSet, len(n))
	for _, v := range n {
		sets[v.scope] = v.set
	}
	return sets
}

// withoutUnchanged returns both lists without the sets that they have at the same place.
func withoutUnchanged(was, is nodeNetworks) (before, after nodeNetworks) {
	common := min(len(was), len(is))
	for i := range common {
		if was[i] != is[i] {
			before, after = append(before, was[i]), append(after, is[i])
		}
	}
	return append(before, was[common:]...), append(after, is[common:]...)
}

// has reports whether the node needs the object with the key in a network. In an isolated network
// it needs only its own tasks and their services.
func (n nodeNetworks) has(network []byte, k objectKey) bool {
	return slices.ContainsFunc(n, func(v nodeNetwork) bool {
		return string(v.scope.network[:]) == string(network) && (v.scope.kind == inNetwork || v.set.find(k) != nil)
	})
}

// find returns the object with the key from any of the sets, or nil.
func (n nodeNetworks) find(k objectKey) *networkObject {
	for _, v := range n {
		if o := v.set.find(k); o != nil {
			return o
		}
	}
	return nil
}

// A Session has the network state that one session has sent.
type Session struct {
	networks *Networks
	node     id.ID
	wake     chan<- struct{} // of the session

	// current has the sets that Refresh has read. Only the session's goroutine writes it,
	// and it holds networks.mu to do so.
	current nodeNetworks
	number  uint32 // of the node; a removed node keeps its last one
	// neighbors has the numbers of the node's neighbors in current.
	neighbors []uint32
	// changedAt is networks.changedAt at the first change after current, 0 if there is none. networks.mu guards it.
	changedAt int64

	sent     nodeNetworks
	dataPath *dispatchv1.DataPath
	unsentAt int64 // the same for the first change after sent
}

// Open returns the state of a new session of a node. Networks sends to wake, without waiting, when the session has changes.
// The caller must close the result.
func (n *Networks) Open(node id.ID, wake chan<- struct{}) *Session {
	s := &Session{networks: n, node: node, wake: wake}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.sessions == nil {
		n.sessions = make(map[*Session]struct{})
	}
	n.sessions[s] = struct{}{}
	return s
}

// Close ends the session.
func (s *Session) Close() {
	s.networks.mu.Lock()
	defer s.networks.mu.Unlock()
	delete(s.networks.sessions, s)
}

// Refresh reads the node's networks and returns the snapshot from which it has read them. changes
// are those that the session has taken from its watch. With whole, the session sends all tasks.
func (s *Session) Refresh(changes []store.Change, whole bool) *store.Snapshot {
	n := s.networks
	n.mu.Lock()
	defer n.mu.Unlock()
	snap := n.update()
	// A snapshot can be ahead of the watches for a moment. The tasks of the next message must
	// not be ahead of their networks.
	if whole {
		for t := range snap.TasksByNode(s.node) {
			n.read(snap, taskKey(t.ID))
		}
	}
	for _, c := range changes {
		if c.Kind == store.KindTask {
			n.read(snap, taskKey(c.ID()))
		}
	}
	number := snap.Node(s.node).GetNumber()
	current := n.ofNode(number)
	current = append(current, n.forTeams(number)...)
	current = append(current, n.forLimits(current)...)
	scope := networkScope{kind: neighborsOfNode, node: number}
	current, s.neighbors = append(current, nodeNetwork{scope, n.sets[scope]}), n.neighbors.byNode[number]
	if s.changedAt == 0 && !slices.Equal(s.current, current) { // this session reads the change first
		s.changedAt = n.changedAt
	}
	s.unsentAt, s.changedAt = cmp.Or(s.unsentAt, s.changedAt), 0
	s.current, s.number = current, cmp.Or(number, s.number)
	n.wakeSessions()
	return snap
}

// Next returns the changes of the networks that Refresh has read since the last call, or with
// whole their complete state. state is nil if it would be empty.
func (s *Session) Next(snap *store.Snapshot, whole bool) (state *dispatchv1.NetworkState, drop []*dispatchv1.ObjectRef) {
	changedAt := s.unsentAt
	s.unsentAt = 0
	if whole { // the agent may have most of it already
		s.sent, s.dataPath, changedAt = nil, nil, 0
	}
	put, drop := compareNetworks(s.sent, s.current, peerKey(s.number))
	s.sent = s.current
	if path := s.nextDataPath(snap); path != nil {
		put = append(put, path)
	}
	if len(put) > 0 {
		state = &dispatchv1.NetworkState{ChangedAt: changedAt}
		for _, m := range put {
			Add(state, m)
		}
	}
	return state, drop
}

// nextDataPath returns the data path if the agent needs a new one, or nil. The agent drops its data path when it has neither
// objects nor floating addresses, and never has the node itself as a peer.
func (s *Session) nextDataPath(snap *store.Snapshot) *dispatchv1.DataPath {
	sent, addresses := s.dataPath, s.floatingAddresses(snap)
	hasObjects := slices.ContainsFunc(s.current, func(x nodeNetwork) bool { return x.set.hasOther(peerKey(s.number)) })
	if !hasObjects && len(addresses) == 0 {
		if s.dataPath = nil; len(sent.GetFloatingAddresses()) > 0 {
			return s.newDataPath(snap, nil)
		}
		return nil
	}
	if s.dataPath = s.newDataPath(snap, addresses); proto.Equal(s.dataPath, sent) {
		return nil
	}
	return s.dataPath
}

// floatingAddresses returns those that the node serves. Package dispatch wakes the session when the cluster or the node changes.
func (s *Session) floatingAddresses(snap *store.Snapshot) (out []*dispatchv1.FloatingAddress) {
	if s.number == 0 {
		return nil
	}
	for _, a := range snap.Cluster().GetFloatingAddresses() {
		if n := snap.Node(s.node); !floatingspec.IsOwn(n, a.GetAddress()) {
			out = append(out, &dispatchv1.FloatingAddress{Address: a.GetAddress(), Rank: uint32(floatingspec.Rank(a, n))})
		}
	}
	return out
}

// newDataPath returns the settings for the packets of the node.
func (s *Session) newDataPath(snap *store.Snapshot, addresses []*dispatchv1.FloatingAddress) *dispatchv1.DataPath {
	settings := snap.Cluster().GetSpec().GetNetworks()
	encryption := cmp.Or(settings.GetEncryption(), modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_WIREGUARD)
	return &dispatchv1.DataPath{
		Number: s.number, Encryption: encryption, Port: clusterspec.DataPathPort(settings), Mtu: settings.GetDataPathMtu(),
		ChecksAddresses: snap.Cluster().GetChecksAddresses(), ResetAfter: int64(resetAfter(snap.Cluster().GetSpec())),
		FloatingAddresses: addresses, Neighbors: s.neighbors, ObeysInput: snap.FeatureLevel() >= featurelevel.Seventh,
	}
}

// resetAfter follows the lease: an operator who has raised that for a bad network wants patience here too.
func resetAfter(spec *modelv1.ClusterSpec) time.Duration {
	return max(clusterspec.Lease(spec)/5, 2*time.Second)
}

// compareNetworks returns what a node needs if its sets change from was to is: the new and
// changed objects, and the objects that it does not need any more. own is the node itself as a
// peer.
func compareNetworks(was, is nodeNetworks, own objectKey) (put []proto.Message, drop []*dispatchv1.ObjectRef) {
	if slices.Equal(was, is) {
		return nil, nil
	}
	compared := map[objectKey]struct{}{own: {}}
	compare := func(old, now *networkObject) {
		k := cmp.Or(now, old).key
		if _, again := compared[k]; again {
			return
		}
		compared[k] = struct{}{}
		// An object can be in several sets of the node.
		if old == nil {
			old = was.find(k)
		}
		if now == nil {
			now = is.find(k)
		}
		if now == nil {
			drop = append(drop, k.ref())
		} else if m := now.message(is); old == nil || !proto.Equal(m, old.message(was)) {
			put = append(put, m)
		}
	}
	// An object has addresses and aliases only in the networks whose sets contain it. So the objects of the other sets stay the same.
	before, after := withoutUnchanged(was, is)
	joined := after.byScope()
	for _, n := range before {
		n.set.changes(joined[n.scope], compare)
		delete(joined, n.scope)
	}
	for _, n := range after {
		if joined[n.scope] != nil {
			(*networkSet)(nil).changes(n.set, compare)
		}
	}
	return put, drop
}

// Add appends an object to a state, or sets its data path.
func Add(n *dispatchv1.NetworkState, m proto.Message) {
	switch m := m.(type) {
	case *dispatchv1.DataPath:
		n.DataPath = m
	case *dispatchv1.Network:
		n.Networks = append(n.Networks, m)
	case *dispatchv1.NetworkPeer:
		n.Peers = append(n.Peers, m)
	case *dispatchv1.NetworkTeam:
		n.Teams = append(n.Teams, m)
	case *dispatchv1.NetworkHost:
		n.Hosts = append(n.Hosts, m)
	case *dispatchv1.NetworkService:
		n.Services = append(n.Services, m)
	case *dispatchv1.NetworkTask:
		n.Tasks = append(n.Tasks, m)
	}
}
