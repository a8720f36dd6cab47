package netstate

import (
	"fmt"
	"slices"
	"testing"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/manager/dispatch/clustertest"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestANodeWithoutTasksHasNeighborsWhileTheDataPathIsNeeded(t *testing.T) {
	t.Parallel()
	const nodes = 20
	c := clustertest.New(t.Fatalf, nodes, 1, 1)
	observe := func(node int, level uint32, status *modelv1.NodeStatus) {
		name := fmt.Sprint("dev", node)
		c.Must(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
			Node: clustertest.ID(node).Bytes(), Status: status,
			Description: &modelv1.NodeDescription{Hostname: name, Address: fmt.Sprint("10.9.0.", node), WireguardKey: []byte(name), FeatureLevel: level},
		}}})
	}
	for n := 1; n <= nodes; n++ {
		observe(n, featurelevel.Floor, nil)
	}
	v, agent := (&Networks{store: c.Store, stay: stayTime}).Open(clustertest.ID(1), make(chan struct{}, 1)), receivedNetworks{}
	want := func(when string, neighbors ...uint32) {
		t.Helper()
		agent.receive(t.Fatalf, v, false)
		path, _ := agent[keyOfMessage(&dispatchv1.DataPath{})].(*dispatchv1.DataPath)
		if !slices.Equal(path.GetNeighbors(), neighbors) || len(agent) > len(neighbors)+1 {
			t.Errorf("%s: the node has %v, want only the neighbors %v", when, agent, neighbors)
		}
		for _, n := range neighbors {
			if peer, _ := agent[keyOfMessage(&dispatchv1.NetworkPeer{Number: n})].(*dispatchv1.NetworkPeer); peer.GetHostname() != fmt.Sprint("dev", n) {
				t.Errorf("%s: neighbor %d is %v, want a peer with its name", when, n, peer)
			}
		}
	}
	c.Must(clustertest.PutNetwork(71, true), clustertest.CreateTask(100, 50, 10, 71), clustertest.CreateTask(101, 50, 10, 70))
	want("with a task in a network", 2, 3, 19, 20)
	observe(2, featurelevel.Floor-1, nil)
	observe(20, featurelevel.Floor, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_DOWN})
	want("with an older node and one that is down", 3, 4, 18, 19)
	observe(10, featurelevel.Floor, &modelv1.NodeStatus{DataPathFault: &modelv1.DataPathFault{Unreachable: true}})
	c.Must(clustertest.Delete(logv1.Kind_KIND_TASK, 101))
	want("with a fault, whose node and its surroundings get more probes", 3, 4, 10, 11, 12, 18, 19)
	observe(10, featurelevel.Floor, &modelv1.NodeStatus{})
	want("with a task only in an isolated network")
	observe(10, featurelevel.Floor, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY})
	c.Must(clustertest.CreateTask(102, 50, 10, 70), clustertest.CreateTask(103, 50, 11, 70))
	want("with two tasks in a network", 3, 4, 18, 19)
	c.Must(clustertest.Delete(logv1.Kind_KIND_TASK, 102))
	want("with one of them", 3, 4, 18, 19)
	c.Must(clustertest.Delete(logv1.Kind_KIND_TASK, 103))
	want("while only the node of the first task stays in the network")
}
