package store

import (
	"fmt"
	"testing"

	"pgregory.net/rapid"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var net1, net2 = num(900), num(901)

func opNetwork(n id.ID, name string) *logv1.Operation {
	return &logv1.Operation{Op: &logv1.Operation_PutNetwork{PutNetwork: &modelv1.Network{
		Id: n.Bytes(), Spec: &modelv1.NetworkSpec{Name: name}, Subnets: []string{"10.0.1.0/24"},
	}}}
}

func opNumber(node id.ID, number uint32) *logv1.Operation {
	return &logv1.Operation{Op: &logv1.Operation_NodeNumber{NodeNumber: &logv1.NodeNumber{Node: node.Bytes(), Number: number}}}
}

// attached returns an operation that creates a task of web on node1 with an address.
func attached(t id.ID, slot uint64, network id.ID, last byte) *logv1.Operation {
	op := opTask(t, web, node1, slot)
	op.GetCreateTask().Attachments = []*modelv1.Attachment{{Network: network.Bytes(), Address: []byte{10, 0, 1, last}}}
	return op
}

// at applies one unit at a log time in seconds.
func at(s *Store, second int64, ops ...*logv1.Operation) error {
	return s.ApplyProto(s.Snapshot().Index()+1, second*1e9, []*logv1.Transaction{transaction(unit(ops...))})[0]
}

func TestAnAddressHasOneHolder(t *testing.T) {
	t.Parallel()
	s := small(t)
	must(t, s, opNetwork(net1, "web"), opNetwork(net2, "db"), attached(num(20), 11, net1, 5))
	zero := attached(num(21), 12, net1, 5)
	zero.GetCreateTask().Attachments[0].Address = make([]byte, 4)
	refused(t, s, "a second task with the address", attached(num(21), 12, net1, 5))
	refused(t, s, "a task with the address 0.0.0.0", zero)
	refused(t, s, "a task in an unknown network", attached(num(21), 12, num(999), 6))
	must(t, s, attached(num(21), 12, net2, 5)) // the same address in another network
	vip := &modelv1.Service{Id: web.Bytes(), Spec: &modelv1.ServiceSpec{Name: "web"}, VirtualAddresses: []*modelv1.Attachment{
		{Network: net1.Bytes(), Address: []byte{10, 0, 1, 5}},
	}}
	put := func() *logv1.Operation {
		return &logv1.Operation{Op: &logv1.Operation_PutService{PutService: vip}}
	}
	refused(t, s, "a service with the address of a task", put())
	vip.VirtualAddresses[0].Address = []byte{10, 0, 1, 6}
	must(t, s, put())
	refused(t, s, "a task with the address of a service", attached(num(22), 13, net1, 6))
	must(t, s, put()) // unchanged
	refused(t, s, "the removal of a network with addresses", opDelete(KindNetwork, net1.Bytes()))
}

func TestAReleasedAddressIsFreeAfterAMinute(t *testing.T) {
	t.Parallel()
	s := small(t)
	must(t, s, opNetwork(net1, "web"))
	for _, op := range []*logv1.Operation{
		attached(num(20), 11, net1, 5), opReport(num(20), node1, &modelv1.TaskStatus{State: taskstate.Shutdown}),
	} {
		if err := at(s, 1000, op); err != nil {
			t.Fatal(err)
		}
	}
	if err := at(s, 1059, attached(num(21), 12, net1, 5)); err == nil {
		t.Error("an address was given out 59 s after its release")
	}
	restored := New()
	restoreInto(t, restored, s)
	for name, s := range map[string]*Store{"state": s, "restored state": restored} {
		if err := at(s, 1059, attached(num(21), 12, net1, 5)); err == nil {
			t.Errorf("%s: an address was given out 59 s after its release", name)
		}
		if err := at(s, 1059, opDelete(KindNetwork, net1.Bytes())); err == nil {
			t.Errorf("%s: a network was removed 59 s after its last address was released", name)
		}
		if err := at(s, 1060, attached(num(21), 12, net1, 5)); err != nil {
			t.Errorf("%s: an address was not free 60 s after its release: %v", name, err)
		}
	}
}

func TestATaskCreatedAfterItsEndHasNoAddress(t *testing.T) {
	t.Parallel()
	s := small(t)
	ended := attached(num(20), 11, net1, 5)
	ended.GetCreateTask().Status = &modelv1.TaskStatus{State: taskstate.Failed}
	must(t, s, opNetwork(net1, "web"), ended)
	for h := range s.Snapshot().AddressHolders(net1) {
		if h.ReleasedAt == 0 {
			t.Errorf("%s has the address of a task that had ended before", h.Owner)
		}
	}
}

func TestANetworkWithoutAddressesIsRemovedWithItsClaims(t *testing.T) {
	t.Parallel()
	s := small(t)
	must(t, s, opNetwork(net1, "web"), opClaim(ClaimSubnet, "10.0.1.0/24", net1), opClaim(InUse(KindNetwork), InUseKey(net1, web), web))
	refused(t, s, "a change of the settings", opNetwork(net1, "other"))
	refused(t, s, "the removal of a network in use", opDelete(KindNetwork, net1.Bytes()))
	must(t, s, opRelease(InUse(KindNetwork), InUseKey(net1, web), web))
	must(t, s, opDelete(KindNetwork, net1.Bytes()))
	snap := s.Snapshot()
	if _, held := snap.Holder(ClaimSubnet, "10.0.1.0/24"); held || snap.Network(net1) != nil || snap.NetworkByName("web") != nil {
		t.Error("a removed network still exists or still has its subnet")
	}
}

func TestANetworkKeepsItsSubnetsAndCanGetMore(t *testing.T) {
	t.Parallel()
	s := small(t)
	with := func(subnets ...string) *logv1.Operation {
		op := opNetwork(net1, "web")
		op.GetPutNetwork().Subnets = subnets
		return op
	}
	must(t, s, with("10.0.1.0/24"), with("10.0.1.0/24", "10.0.2.0/24"))
	for what, subnets := range map[string][]string{
		"a network without its second subnet": {"10.0.1.0/24"}, "a network without its first subnet": {"10.0.2.0/24"}, "a network without subnets": nil,
		"another order": {"10.0.2.0/24", "10.0.1.0/24"},
	} {
		refused(t, s, what, with(subnets...))
	}
}

func TestTheRemovalOfANetworkWaitsForItsServices(t *testing.T) {
	t.Parallel()
	s := small(t)
	remove := func() *logv1.Operation {
		op := opNetwork(net1, "web")
		op.GetPutNetwork().Removing = true
		return op
	}
	must(t, s, opNetwork(net1, "web"), opClaim(InUse(KindNetwork), InUseKey(net1, web), web))
	refused(t, s, "the removal of a network while a service uses it", remove())
	must(t, s, &logv1.Operation{Op: &logv1.Operation_PutService{PutService: &modelv1.Service{
		Id: web.Bytes(), Spec: &modelv1.ServiceSpec{Name: "web"}, Removing: true,
	}}})
	must(t, s, remove())
}

func TestTwoNodesNeverHaveOneNumber(t *testing.T) {
	t.Parallel()
	s := small(t)
	must(t, s, opNode(num(3)), opNumber(node1, 1))
	refused(t, s, "a second node with number 1", opNumber(num(3), 1))
	must(t, s, opNumber(num(3), 2), opNumber(node1, 7), opNode(node1), opNumber(num(999), 9))
	snap := s.Snapshot()
	if a, b := snap.Node(node1).GetNumber(), snap.Node(num(3)).GetNumber(); a != 1 || b != 2 {
		t.Errorf("numbers %d and %d, want 1 and 2 for ever", a, b)
	}
	if n := snap.NodeByNumber(2); n == nil || id.Of(n.GetId()) != num(3) || snap.NodeByNumber(9) != nil {
		t.Errorf("node 2 = %v, want the second one, and no node 9", n)
	}
}

// TestAddressesAreUniqueInAnyHistory creates, ends and deletes tasks at random. The holders must
// always be the tasks that have not ended.
func TestAddressesAreUniqueInAnyHistory(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(r *rapid.T) {
		s, now := small(t), int64(1000)
		must(t, s, opNetwork(net1, "web"))
		for range rapid.IntRange(1, 40).Draw(r, "steps") {
			now += rapid.Int64Range(0, 40).Draw(r, "seconds")
			task, last := num(100+rapid.Uint64Range(0, 5).Draw(r, "task")), rapid.Uint8Range(1, 4).Draw(r, "address")
			switch rapid.IntRange(0, 2).Draw(r, "operation") {
			case 0:
				_ = at(s, now, attached(task, 11, net1, last)) // refused if the address or the task exists
			case 1:
				_ = at(s, now, opReport(task, node1, &modelv1.TaskStatus{State: taskstate.Failed}))
			case 2:
				_ = at(s, now, opDelete(KindTask, task.Bytes()))
			}
			checkHolders(r, s.Snapshot())
		}
		restored := New()
		restoreInto(t, restored, s)
		checkHolders(r, restored.Snapshot())
	})
}

func checkHolders(t *rapid.T, snap *Snapshot) {
	want, got := map[string]id.ID{}, map[string]id.ID{}
	for task := range snap.Tasks() {
		for _, a := range task.Attachments {
			if key := fmt.Sprint(a); !task.Terminal() {
				if other, taken := want[key]; taken {
					t.Fatalf("tasks %s and %s have the address %s", task.ID, other, a.Addr())
				}
				want[key] = task.ID
			}
		}
	}
	for h := range snap.AddressHolders(net1) {
		if h.ReleasedAt == 0 {
			got[fmt.Sprint(h.Attachment)] = h.Owner
		}
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Fatalf("holders %v, want the tasks that have not ended, %v", got, want)
	}
}
