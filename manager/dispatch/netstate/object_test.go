package netstate

import (
	"slices"
	"testing"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/dispatch/clustertest"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TestAChangeOfANetworkIsEncodedOnceForAllSessions compares the messages themselves, not their content.
func TestAChangeOfANetworkIsEncodedOnceForAllSessions(t *testing.T) {
	t.Parallel()
	const nodes = 3
	c := clustertest.New(t.Fatalf, nodes, 1, 1)
	shared, sessions := &Networks{store: c.Store}, make([]*Session, nodes)
	for n := range sessions {
		c.Must(clustertest.CreateTask(101+n, 50, n+1, 70))
		sessions[n] = shared.Open(clustertest.ID(n+1), make(chan struct{}, 1))
	}
	check := func(what string, whole bool, tasks int) {
		t.Helper()
		var first []*dispatchv1.NetworkTask
		for n, v := range sessions {
			state, _ := v.Next(v.Refresh(nil, whole), whole)
			got := state.GetTasks()
			if n == 0 {
				first = got
			}
			if len(got) != tasks || slices.ContainsFunc(got, func(m *dispatchv1.NetworkTask) bool { return !slices.Contains(first, m) }) {
				t.Errorf("%s: node %d receives %d messages, want the same %d as node 1", what, n+1, len(got), tasks)
			}
			for _, m := range got {
				if len(m.ProtoReflect().GetUnknown()) == 0 {
					t.Errorf("%s: the message %v is not encoded", what, m)
				}
			}
		}
	}
	check("the complete state", true, nodes)
	c.Must(report(101, 1, taskstate.Running))
	check("a change", false, 1)
}

func TestPublishedPortsLeadToTheFirstNetworkThatIsNotInternal(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t.Fatalf, 1, 1, 1)
	internal := clustertest.PutNetwork(71, false)
	internal.GetPutNetwork().Spec.Internal = true
	c.Must(internal, clustertest.PutNetwork(72, false), clustertest.WithPorts(clustertest.PutService(50, "dns", 1), 53))
	for task, tt := range map[int]struct {
		networks []int
		want     int
	}{101: {[]int{71, 70, 72}, 70}, 102: {[]int{72, 71}, 72}, 103: {[]int{71}, 71}} {
		c.Must(clustertest.CreateTask(task, 50, 1, tt.networks...))
		got := networkTask(c.Snapshot(), c.Snapshot().Task(clustertest.ID(task))).GetPublishedAddress()
		if want := clustertest.Attachment(tt.want, task).GetAddress(); !slices.Equal(got, want) {
			t.Errorf("a task in the networks %v: ports lead to %v, want %v", tt.networks, got, want)
		}
	}
}

func TestNodesKnowTheNetworksThatAllowTheMetadataService(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t.Fatalf, 1, 0, 1)
	cloud := clustertest.PutNetwork(71, false)
	cloud.GetPutNetwork().Spec.Options = map[string]string{"metadata": "allow"}
	c.Must(cloud)
	for network, want := range map[int]bool{70: false, 71: true} {
		got, _ := contentOf(c.Snapshot(), objectKey{kind: kindNetwork, id: clustertest.ID(network)}).(*dispatchv1.Network)
		if got == nil || got.GetMetadata() != want {
			t.Errorf("network %d: %v, want metadata %v", network, got, want)
		}
	}
}

func TestOtherHostsKnowNoSecondAddressOfAHostWithAChosenOne(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t.Fatalf, 1, 0, 1)
	for chosen, want := range map[bool]string{false: "fd99::1", true: ""} {
		op := clustertest.SeeNode(1, "fd99::1", "[fd99::1]:3456")
		op.GetNodeObservation().Description.DataAddress, op.GetNodeObservation().Description.DataAddressChosen = "10.9.0.1", chosen
		c.Must(op)
		got, _ := contentOf(c.Snapshot(), objectKey{kind: kindPeer, number: uint64(c.Snapshot().Node(clustertest.ID(1)).GetNumber())}).(*dispatchv1.NetworkPeer)
		if got.GetAddress() != "10.9.0.1" || got.GetIpv6Address() != want {
			t.Errorf("the operator has chosen the address: %v; other hosts know %v, want the second address %q", chosen, got, want)
		}
	}
}

// TestTasksAreStoppingWhileTheirHostShutsDown checks what another node receives.
func TestTasksAreStoppingWhileTheirHostShutsDown(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t.Fatalf, 2, 1, 1)
	c.Must(clustertest.CreateTask(101, 50, 1, 70), clustertest.CreateTask(102, 50, 2, 70), report(101, 1, taskstate.Running))
	v := (&Networks{store: c.Store}).Open(clustertest.ID(2), make(chan struct{}, 1))
	agent := receivedNetworks{}
	check := func(what string, ready, stopping bool) {
		t.Helper()
		agent.receive(t.Fatalf, v, false)
		task, _ := agent[keyOfMessage(&dispatchv1.NetworkTask{Task: clustertest.ID(101).Bytes()})].(*dispatchv1.NetworkTask)
		if task.GetReady() != ready || task.GetStopping() != stopping {
			t.Errorf("%s: the task of the other host is %v, want ready %v, stopping %v", what, task, ready, stopping)
		}
	}
	check("both hosts run", true, false)
	for _, farewell := range []modelv1.Farewell{modelv1.Farewell_FAREWELL_HOST_DOWN, modelv1.Farewell_FAREWELL_UNSPECIFIED} {
		op := clustertest.SeeNode(1, "", "10.9.0.1:3456")
		op.GetNodeObservation().Status.Farewell = farewell
		c.Must(op)
		down := farewell == modelv1.Farewell_FAREWELL_HOST_DOWN
		check(farewell.String(), true, down)
	}
}

func TestOtherHostsKnowBothWireGuardKeysOfAHost(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t.Fatalf, 1, 0, 0)
	op := clustertest.SeeNode(1, "10.9.0.1", "")
	op.GetNodeObservation().Description.WireguardNextKey = []byte("next")
	c.Must(op)
	got, _ := contentOf(c.Snapshot(), peerKey(1)).(*dispatchv1.NetworkPeer)
	if string(got.GetWireguardKey()) != "key of 10.9.0.1" || string(got.GetWireguardNextKey()) != "next" {
		t.Errorf("peer %v, want its key and its next key", got)
	}
}
