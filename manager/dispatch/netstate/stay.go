package netstate

import (
	"slices"
	"time"

	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// stayTime is how long a node stays in a network after its last task there has ended. Another node can learn of the end
// late, and still sends connections to the task. The first one passes them on to other tasks, and for that all three
// nodes must know each other. After this time, the managers can give the address of the task to another one.
const stayTime = time.Minute

// A departure is a node that has left a network or the published ports, and stays for a time.
type departure struct {
	scope networkScope
	node  objectKey // as a peer
	at    time.Time
}

// canPassOn reports whether the managers are in contact with a node. One that is removed, revoked or off must not stay in
// a network.
func canPassOn(n *modelv1.Node) bool {
	state := n.GetStatus().GetState()
	return n != nil && state != modelv1.NodeState_NODE_STATE_UNKNOWN && state != modelv1.NodeState_NODE_STATE_DOWN
}

// stays reports whether a node that has no task in a scope any more stays there, and remembers when it left. There must
// be other tasks to which it can pass connections on. The containers of an isolated network only get them through
// published ports.
func (n *Networks) stays(snap *store.Snapshot, k objectKey, u *networkUse) bool {
	s := u.scope
	if n.stay == 0 || k.kind != kindPeer || s.kind != inNetwork && s.kind != published || !n.sets[s].hasTasks() ||
		!canPassOn(snap.NodeByNumber(uint32(k.number))) { //nolint:gosec // the number of a node
		return false
	}
	u.left = time.Now()
	n.departures = append(n.departures, departure{s, k, u.left})
	return true
}

// endStays removes the nodes whose time is over. It returns the time until it has to be called again, 0 if no node
// stays.
func (n *Networks) endStays(now time.Time) time.Duration {
	for len(n.departures) > 0 {
		d := n.departures[0]
		if left := d.at.Add(n.stay).Sub(now); left > 0 {
			return left
		}
		n.departures = n.departures[1:]
		u := n.objects[d.node]
		if u == nil {
			continue
		}
		// The node can have got another task since, and can have left again.
		if i := u.use(d.scope); i >= 0 && u.uses[i].users == 0 && u.uses[i].left.Equal(d.at) {
			n.release(d.node, u, i)
			n.changedAt = now.UnixNano() // no entry of the log has made this change
		}
	}
	return 0
}

// endStay removes a node at once from everything in which it only stays.
func (n *Networks) endStay(node objectKey) {
	u := n.objects[node]
	if u == nil {
		return
	}
	for i := len(u.uses) - 1; i >= 0; i-- {
		if u.uses[i].users == 0 {
			n.release(node, u, i)
		}
	}
}

// hasTasks reports whether the set has a task.
func (s *networkSet) hasTasks() bool {
	return s != nil && slices.ContainsFunc(s.buckets[:], func(bucket []networkSlot) bool {
		return slices.ContainsFunc(bucket, func(v networkSlot) bool { return v.object.key.kind == kindTask })
	})
}
