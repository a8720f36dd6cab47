package dispatch

import (
	"context"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/dispatch/clustertest"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TestEveryNodeReceivesThePublishedPorts uses two nodes without a task. One of them has no number
// at first.
func TestEveryNodeReceivesThePublishedPorts(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, leader, follower *manager) {
		number := func(node int, number uint32) {
			r.do(&logv1.Operation{Op: &logv1.Operation_NodeNumber{NodeNumber: &logv1.NodeNumber{Node: clustertest.ID(node).Bytes(), Number: number}}})
		}
		r.service()
		number(1, 7)
		number(2, 8)
		r.do(clustertest.PutNetwork(70, true), clustertest.SeeNode(2, "10.9.0.2", ""), clustertest.WithPorts(clustertest.PutService(50, "ping", 1), 8080), clustertest.CreateTask(11, 50, 2, 70))
		first, second := opening(1), opening(1)
		a, b := follower.open(ctx, t, 1, first), leader.open(ctx, t, 3, second)
		check := func(got *dispatchv1.NetworkState, number uint32, changedAt int64) {
			t.Helper()
			want := &dispatchv1.NetworkState{
				ChangedAt: changedAt,
				DataPath:  &dispatchv1.DataPath{Number: number, Encryption: modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_WIREGUARD, Port: 51820, ResetAfter: 2e9},
				Peers:     []*dispatchv1.NetworkPeer{{Number: 8, Address: "10.9.0.2", WireguardKey: []byte("key of 10.9.0.2")}},
				Services:  []*dispatchv1.NetworkService{{Id: clustertest.ID(50).Bytes(), Name: "ping", Ports: clustertest.PublishedPorts(8080)}},
				Tasks: []*dispatchv1.NetworkTask{{
					Task: clustertest.ID(11).Bytes(), Service: clustertest.ID(50).Bytes(), Slot: 11, Node: 8, PublishedAddress: clustertest.Attachment(70, 11).GetAddress(),
					CreatedIndex: r.Snapshot().Task(clustertest.ID(11)).CreatedIndex}},
			}
			if !proto.Equal(got, want) {
				t.Errorf("node number %d receives %v, want %v", number, got, want)
			}
		}
		check(a.nextAssignments().GetNetworks(), 7, 0) // a complete set
		if got := b.nextAssignments(); !got.GetComplete() || got.GetNetworks() != nil {
			t.Errorf("a node without a number receives %v", got)
		}
		number(3, 9)
		changedAt := r.Snapshot().LogTime().UnixNano() // the next entry can be later
		check(b.nextAssignments().GetNetworks(), 9, changedAt)
		r.do(clustertest.PutService(50, "ping", 1))
		for _, x := range []*agent{a, b} {
			if got := x.nextAssignments(); got.GetNetworks() != nil || len(got.GetDropObjects()) != 3 {
				t.Errorf("after the service has lost its ports a node receives %v, want the service, the task and its node dropped", got)
			}
		}
	})
}

// nextAssignments waits for the next message with assignments.
func (a *agent) nextAssignments() *dispatchv1.Assignments {
	a.t.Helper()
	return a.until("assignments", func(m *dispatchv1.SessionResponse) bool { return m.GetAssignments() != nil }).GetAssignments()
}

// TestATaskComesWithItsNetwork follows a node from its first to its last task in a network.
func TestATaskComesWithItsNetwork(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, _, follower *manager) {
		r.service()
		r.do(&logv1.Operation{Op: &logv1.Operation_PutNetwork{PutNetwork: &modelv1.Network{Id: clustertest.ID(70).Bytes(), Spec: &modelv1.NetworkSpec{Name: "web"}}}})
		r.do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
			Node: nodeN(2).Bytes(), Description: &modelv1.NodeDescription{Address: "fd99::2", DataAddress: "10.9.0.2"}}}})
		for n := range byte(2) {
			r.do(&logv1.Operation{Op: &logv1.Operation_NodeNumber{NodeNumber: &logv1.NodeNumber{Node: nodeN(n + 1).Bytes(), Number: uint32(n) + 7}}})
		}
		create := func(task, node byte) {
			op := clustertest.CreateTask(0, 0, 0, 70)
			m := op.GetCreateTask()
			m.Id, m.Service, m.Node, m.Slot, m.Attachments[0].Address[3] = nodeN(task).Bytes(), nodeN(50).Bytes(), nodeN(node).Bytes(), uint64(task), task
			r.do(op)
		}
		reported := func(task, node byte, state modelv1.TaskState) {
			r.do(&logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{
				Task: nodeN(task).Bytes(), Node: nodeN(node).Bytes(), Status: &modelv1.TaskStatus{State: state}}}})
		}
		a := follower.open(ctx, t, 1, opening(1))
		create(11, 2)
		if got := a.nextAssignments(); !got.GetComplete() || got.GetNetworks() != nil {
			t.Errorf("a node without networks receives %v", got)
		}
		create(10, 1)
		got := a.nextAssignments()
		if n := got.GetNetworks(); len(got.GetPut()) != 1 || len(n.GetNetworks()) != 1 || len(n.GetTasks()) != 2 || len(n.GetPeers()) != 1 ||
			n.GetPeers()[0].GetNumber() != 8 || n.GetPeers()[0].GetAddress() != "10.9.0.2" || n.GetPeers()[0].GetIpv6Address() != "fd99::2" || len(n.GetServices()) != 1 || n.GetDataPath().GetNumber() != 7 {
			t.Errorf("with its first task the node receives %v, want the whole network", got)
		}
		changed := func(what string, ready bool) {
			t.Helper()
			got := a.nextAssignments()
			if n := got.GetNetworks(); len(n.GetTasks()) != 1 || n.GetTasks()[0].GetReady() != ready || proto.Size(n) != proto.Size(&dispatchv1.NetworkState{Tasks: n.GetTasks(), ChangedAt: r.Snapshot().LogTime().UnixNano()}) || len(got.GetPut()) != 0 {
				t.Errorf("%s: %v, want only the task, ready: %v", what, got, ready)
			}
		}
		reported(11, 2, taskstate.Running)
		changed("a task on another node runs", true)
		r.do(&logv1.Operation{Op: &logv1.Operation_Decide{Decide: &logv1.Decide{Task: nodeN(11).Bytes(), Desired: taskstate.Shutdown}}})
		changed("a task on another node is to stop", false)
		reported(11, 2, taskstate.Failed)
		if got := a.nextAssignments(); got.GetNetworks() != nil || len(got.GetDropObjects()) != 2 {
			t.Errorf("after the last task of another node, which has no session, the node receives %v, want the task and the peer dropped", got)
		}
		reported(10, 1, taskstate.Failed)
		if got := a.nextAssignments(); got.GetNetworks() != nil || len(got.GetDropObjects()) != 3 {
			t.Errorf("after the last task of the network the node receives %v, want the network, the task and the service dropped", got)
		}
	})
}
