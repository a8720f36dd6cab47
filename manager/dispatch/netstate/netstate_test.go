package netstate

import (
	"fmt"
	"testing"

	"pgregory.net/rapid"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/dispatch/clustertest"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// testSession is a session with its agent, but without a stream.
type testSession struct {
	*Session
	wake  chan struct{}
	watch *store.Watch
	agent receivedNetworks
}

// isWoken reports whether the session would send a message now.
func (s testSession) isWoken() (woken bool) {
	select {
	case <-s.wake:
		woken = true
	default:
	}
	select {
	case <-s.watch.C():
		return true
	default:
		return woken
	}
}

// TestMergedNetworkStateIsWhatTheNodeNeeds changes tasks, services, nodes and networks at random,
// and lets sessions send increments at random times. The state that their agents have merged must
// always be what their nodes need. The last node has no number at first, and the last network is
// isolated.
func TestMergedNetworkStateIsWhatTheNodeNeeds(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(r *rapid.T) {
		const nodes, services, nets = 4, 3, 4
		c := clustertest.New(r.Fatalf, nodes-1, services, nets-1)
		c.Must(clustertest.PutNode(nodes), clustertest.PutNetwork(70+nets-1, true))
		for n := range services {
			for _, revision := range []uint64{3, 4} {
				op := putAliases(50+n, revision)
				op.GetPutRevision().Template.HostPorts = clustertest.PublishedPorts(9000, 9001)[:revision-3]
				op.GetPutRevision().Template.Container = &modelv1.ContainerSpec{Dns: &modelv1.DNSConfig{Nameservers: []string{fmt.Sprint("192.0.2.", revision)}}}
				c.Must(op)
			}
		}
		shared, sessions := &Networks{store: c.Store}, make([]testSession, nodes)
		for n := range sessions {
			x, wake := clustertest.ID(n+1), make(chan struct{}, 1)
			sessions[n] = testSession{
				shared.Open(x, wake), wake,
				c.Watch(store.KeyAssignmentsOfNode(x), store.Key{Kind: store.KindNode, ID: x}, store.Key{Kind: store.KindCluster}), receivedNetworks{},
			}
			sessions[n].agent.receive(r.Fatalf, sessions[n].Session, true)
		}
		draw := func(what string, from, to int) int { return rapid.IntRange(from, to).Draw(r, what) }
		c.OnPublish = func() { // a session can send before the watches have the change
			if n := draw("early session", 0, 5*nodes); n < nodes {
				sessions[n].agent.receive(r.Fatalf, sessions[n].Session, draw("early complete", 0, 1) == 0)
			}
		}
		for range draw("steps", 1, 60) {
			for range draw("changes", 1, 4) {
				c.Apply(drawChange(draw, nodes, services, nets))
			}
			shared.mu.Lock()
			if draw("lost changes", 0, 9) == 0 {
				shared.watch.Take()
				shared.readAll(c.Snapshot())
			}
			shared.update()
			shared.wakeSessions()
			shared.mu.Unlock()
			n := draw("session", 0, nodes-1)
			s, complete := sessions[n], draw("complete", 0, 9) == 0
			if woken := s.isWoken(); s.agent.receive(r.Fatalf, s.Session, complete) > 0 && !woken && !complete {
				r.Fatalf("node %d: its session has something to send but is not woken", n+1)
			}
			if diff := s.agent.differences(neededNetworks(c.Snapshot(), clustertest.ID(n+1))); len(diff) > 0 {
				r.Fatalf("node %d: %q", n+1, diff)
			}
		}
		for n, s := range sessions {
			s.agent.receive(r.Fatalf, s.Session, false)
			complete := receivedNetworks{}
			complete.receive(r.Fatalf, s.Session, true)
			if diff := s.agent.differences(complete); len(diff) > 0 {
				r.Fatalf("node %d differs from a complete set: %q", n+1, diff)
			}
		}
	})
}

// TestTheTasksOfAMessageAreNotAheadOfTheirNetworks composes messages before the store has delivered
// the changes of the snapshot.
func TestTheTasksOfAMessageAreNotAheadOfTheirNetworks(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t.Fatalf, 1, 1, 1)
	c.Must(clustertest.CreateTask(100, 50, 1, 70), report(100, 1, taskstate.Running))
	shared := &Networks{store: c.Store}
	v, agent := shared.Open(clustertest.ID(1), nil), receivedNetworks{}
	agent.receive(t.Fatalf, v, true)
	for _, op := range []*logv1.Operation{clustertest.CreateTask(101, 50, 1, 70), stopTask(100)} {
		c.OnPublish = func() {
			agent.receive(t.Fatalf, v, true)
			if diff := agent.differences(neededNetworks(c.Snapshot(), clustertest.ID(1))); len(diff) > 0 {
				t.Errorf("after %v a complete set has the networks of an older state: %q", op, diff)
			}
		}
		c.Must(op)
	}
}

// TestANodeReceivesOnlyItsOwnTasksOfAnIsolatedNetwork matters in large clusters, because all
// services can share one isolated network.
func TestANodeReceivesOnlyItsOwnTasksOfAnIsolatedNetwork(t *testing.T) {
	t.Parallel()
	const nodes, perNode = 10, 5
	c := clustertest.New(t.Fatalf, nodes, 0, 0)
	c.Must(clustertest.PutNetwork(70, true))
	for n := range nodes * perNode {
		c.Must(clustertest.PutService(200+n, fmt.Sprint("web", n), 1, clustertest.Attachment(70, 200+n)), clustertest.CreateTask(1000+n, 200+n, 1+n%nodes, 70))
	}
	shared := &Networks{store: c.Store}
	v, agent := shared.Open(clustertest.ID(1), make(chan struct{}, 1)), receivedNetworks{}
	if n := agent.receive(t.Fatalf, v, true); n != 2*perNode+2 {
		t.Errorf("the node receives %d objects, want %d tasks, their services, the network and the data path", n, perNode)
	}
	c.Must(report(1001, 2, taskstate.Running))
	shared.mu.Lock()
	shared.update()
	shared.wakeSessions()
	shared.mu.Unlock()
	if len(v.wake) > 0 {
		t.Error("a task of another node wakes the session")
	}
}

// TestTheNamesOfServicesWithoutTasksAreKnown matters because a client must get the virtual address
// of a service that is scaled to 0, and not the answer that the name does not exist.
func TestTheNamesOfServicesWithoutTasksAreKnown(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t.Fatalf, 1, 1, 2)
	membership := func(network int) *modelv1.NetworkMembership {
		return &modelv1.NetworkMembership{Network: clustertest.ID(network).Bytes()}
	}
	c.Must(clustertest.CreateTask(100, 50, 1, 70),
		clustertest.PutService(60, "virtual", 1, clustertest.Attachment(70, 200)),
		clustertest.PutService(61, "round-robin", 1), putAliases(61, 1, membership(70)),
		clustertest.PutService(62, "elsewhere", 1, clustertest.Attachment(71, 200)), putAliases(62, 1, membership(71)))
	v := (&Networks{store: c.Store}).Open(clustertest.ID(1), nil)
	agent := receivedNetworks{}
	agent.receive(t.Fatalf, v, true)
	for service, want := range map[int]bool{50: true, 60: true, 61: true, 62: false} {
		if got := agent[keyOfMessage(&dispatchv1.NetworkService{Id: clustertest.ID(service).Bytes()})]; (got != nil) != want {
			t.Errorf("service %d: the node receives %v, want it: %v", service, got, want)
		}
	}
}

// TestAServiceThatIsBeingRemovedHasNoName matters while its tasks still stop: clients that resolve the name must only reach
// the service that has it now.
func TestAServiceThatIsBeingRemovedHasNoName(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t.Fatalf, 1, 0, 1)
	former := clustertest.PutService(50, "web", 1, clustertest.Attachment(70, 200))
	c.Must(former, clustertest.CreateTask(100, 50, 1, 70))
	v, agent := (&Networks{store: c.Store}).Open(clustertest.ID(1), make(chan struct{}, 1)), receivedNetworks{}
	agent.receive(t.Fatalf, v, true)
	former.GetPutService().Removing = true
	c.Must(former, clustertest.PutService(51, "web", 1, clustertest.Attachment(70, 201)), clustertest.CreateTask(101, 51, 1, 70))
	agent.receive(t.Fatalf, v, false)
	for service, want := range map[int]string{50: "", 51: "web"} {
		got, _ := agent[keyOfMessage(&dispatchv1.NetworkService{Id: clustertest.ID(service).Bytes()})].(*dispatchv1.NetworkService)
		if got == nil || got.GetName() != want || len(got.GetVirtualAddresses()) != 1 {
			t.Errorf("service %d: the node receives %v, want the name %q and the virtual address", service, got, want)
		}
	}
}
