package netstate

import (
	"testing"
	"time"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/dispatch/clustertest"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A stayingCluster has three nodes with a session each, and a task of one service on the first two: 101 and 102. Only the
// first one has left the network, or the published ports if the service has any.
type stayingCluster struct {
	*clustertest.Cluster
	t        *testing.T
	networks *Networks
	sessions []testSession
}

func newStayingCluster(t *testing.T, isolated bool, ports ...uint32) *stayingCluster {
	t.Helper()
	c := &stayingCluster{Cluster: clustertest.New(t.Fatalf, 3, 0, 0), t: t}
	c.Must(clustertest.PutNetwork(70, isolated), clustertest.WithPorts(clustertest.PutService(50, "api", 1), ports...), clustertest.CreateTask(101, 50, 1, 70), clustertest.CreateTask(102, 50, 2, 70))
	c.networks = &Networks{store: c.Store, stay: stayTime}
	for n := range 3 {
		s := testSession{Session: c.networks.Open(clustertest.ID(n+1), make(chan struct{}, 1)), agent: receivedNetworks{}}
		s.agent.receive(t.Fatalf, s.Session, true)
		c.sessions = append(c.sessions, s)
	}
	c.after(0, report(101, 1, taskstate.Failed))
	return c
}

// after applies operations, and ends the stays that are over after a time.
func (c *stayingCluster) after(d time.Duration, ops ...*logv1.Operation) {
	c.t.Helper()
	for _, op := range ops {
		c.Must(op)
	}
	c.networks.mu.Lock()
	c.networks.update()
	c.networks.endStays(time.Now().Add(d))
	c.networks.wakeSessions()
	c.networks.mu.Unlock()
	for _, s := range c.sessions {
		s.agent.receive(c.t.Fatalf, s.Session, false)
	}
}

// knows reports whether a node has another one as a peer.
func (c *stayingCluster) knows(node, other uint32) bool {
	return c.sessions[node-1].agent[keyOfMessage(&dispatchv1.NetworkPeer{Number: other})] != nil
}

func (c *stayingCluster) expect(when string, want map[[2]uint32]bool) {
	c.t.Helper()
	for pair, known := range want {
		if got := c.knows(pair[0], pair[1]); got != known {
			c.t.Errorf("%s: node %d knows node %d: %v, want %v", when, pair[0], pair[1], got, known)
		}
	}
}

// needsNothingElse compares the states of all nodes with what their own tasks need.
func (c *stayingCluster) needsNothingElse(when string) {
	c.t.Helper()
	for n, s := range c.sessions {
		if diff := s.agent.differences(neededNetworks(c.Snapshot(), clustertest.ID(n+1))); len(diff) > 0 {
			c.t.Errorf("%s: node %d: %q", when, n+1, diff)
		}
	}
}

// TestANodeStaysInANetworkForAMinute matters because other nodes can learn late that its last task has ended.
func TestANodeStaysInANetworkForAMinute(t *testing.T) {
	t.Parallel()
	c := newStayingCluster(t, false)
	both := map[[2]uint32]bool{{1, 2}: true, {2, 1}: true}
	c.expect("after the end of its task", both)
	if c.sessions[0].agent[keyOfMessage(&dispatchv1.Network{Id: clustertest.ID(70).Bytes()})] == nil {
		t.Errorf("after the end of its task the node has %v, want the network, too", c.sessions[0].agent)
	}
	c.after(stayTime - time.Second)
	c.expect("before the end of the minute", both)
	c.after(stayTime)
	c.needsNothingElse("after a minute")
	if len(c.networks.departures) != 0 {
		t.Errorf("%d nodes stay, want none", len(c.networks.departures))
	}
}

// TestANodeWithAnotherTaskStaysLonger lets it leave the network twice.
func TestANodeWithAnotherTaskStaysLonger(t *testing.T) {
	t.Parallel()
	c := newStayingCluster(t, false)
	c.after(0, clustertest.CreateTask(103, 50, 1, 70))
	c.after(stayTime)
	c.needsNothingElse("with another task")
	c.expect("with another task", map[[2]uint32]bool{{1, 2}: true, {2, 1}: true})
}

// TestANodePassesOnConnectionsToPortsForAMinute: the client's node, 3, has no task, and only nodes with a task of a
// published service need it as a peer.
func TestANodePassesOnConnectionsToPortsForAMinute(t *testing.T) {
	t.Parallel()
	for _, isolated := range []bool{false, true} {
		c := newStayingCluster(t, isolated, 8080)
		c.expect("after the end of its task", map[[2]uint32]bool{{1, 2}: true, {1, 3}: true, {2, 1}: true, {3, 1}: true})
		c.after(stayTime)
		c.needsNothingElse("after a minute")
		c.expect("after a minute", map[[2]uint32]bool{{1, 3}: false, {3, 1}: false})
	}
}

// TestALostNodeDoesNotStay: the others must refuse its packets at once when it is removed, and when its certificates are
// revoked, which ends its session.
func TestALostNodeDoesNotStay(t *testing.T) {
	t.Parallel()
	for name, ops := range map[string][]*logv1.Operation{
		"removed": {clustertest.Delete(store.KindTask, 101), clustertest.Delete(store.KindNode, 1)},
		"revoked": {{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
			Node: clustertest.ID(1).Bytes(), Status: &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_UNKNOWN, ObservedAddress: "10.9.0.1:3456"}}}}},
	} {
		c := newStayingCluster(t, false)
		c.after(0, ops...)
		c.expect(name, map[[2]uint32]bool{{1, 2}: false, {2, 1}: false})
		c.needsNothingElse(name)
	}
}

// TestNoNodeStaysInANetworkWithoutTasks: there is none to which it can pass connections on.
func TestNoNodeStaysInANetworkWithoutTasks(t *testing.T) {
	t.Parallel()
	c := newStayingCluster(t, false)
	c.after(0, report(102, 2, taskstate.Failed))
	if len(c.sessions[1].agent) != 0 {
		t.Errorf("the node of the last task has %v, want nothing", c.sessions[1].agent)
	}
}

// TestANodeThatStaysAloneGetsAllForItsNextTask: with its last object, the agent has dropped the settings for its
// packets.
func TestANodeThatStaysAloneGetsAllForItsNextTask(t *testing.T) {
	t.Parallel()
	c := newStayingCluster(t, false)
	c.after(0, report(102, 2, taskstate.Failed))
	if len(c.sessions[0].agent) != 0 {
		t.Errorf("the node that stays alone has %v, want nothing", c.sessions[0].agent)
	}
	c.after(0, clustertest.CreateTask(103, 50, 1, 70))
	c.needsNothingElse("after the next task")
}
