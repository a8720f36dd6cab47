package control

import (
	"encoding/binary"
	"testing"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/networkspec"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// fill gives count addresses of a subnet to tasks of a service.
func (w *world) fill(service, network id.ID, subnet string, count int) {
	w.Helper()
	var ops []*logv1.Operation
	for a := prefixOf(subnet).Addr().Next().Next(); len(ops) < count; a = a.Next() {
		ops = append(ops, &logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: &modelv1.Task{
			Id: id.New().Bytes(), Service: service.Bytes(), Revision: 1, Slot: uint64(binary.BigEndian.Uint32(a.AsSlice())), Node: num(1).Bytes(), Desired: taskstate.Running,
			Attachments: []*modelv1.Attachment{{Network: network.Bytes(), Address: a.AsSlice()}},
		}}})
	}
	w.Do(ops...)
}

func (w *world) grow() {
	w.Helper()
	if err := GrowNetworks(w.Context(), w.DB); err != nil {
		w.Fatal(err)
	}
}

func TestANetworkWithFewFreeAddressesGetsAnotherSubnet(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	service := w.Create(web())
	front, chosen := w.Network("front"), w.Network("chosen", "172.16.0.0/24")
	w.fill(service, front, "10.0.0.0/24", 201)
	w.fill(service, chosen, "172.16.0.0/24", 250)
	want := func(when, subnets string, entries uint64) {
		t.Helper()
		before := w.snapshot().Index()
		w.grow()
		if got := w.subnets(front); got != subnets {
			t.Errorf("%s: subnets %s, want %s", when, got, subnets)
		}
		if got := w.snapshot().Index() - before; got != entries {
			t.Errorf("%s: %d entries, want %d", when, got, entries)
		}
	}
	want("204 of 256 addresses are in use", "10.0.0.0/24", 0)
	w.fill(service, front, "10.0.0.201/24", 1)
	want("205 of 256 addresses are in use", "10.0.0.0/24 10.0.1.0/24", 1)
	w.fill(service, front, "10.0.1.0/24", 202)
	want("80 % of both subnets are in use", "10.0.0.0/24 10.0.1.0/24 10.0.2.0/23", 1)
	want("the network has free addresses again", "10.0.0.0/24 10.0.1.0/24 10.0.2.0/23", 0)
	if got := w.subnets(chosen); got != "172.16.0.0/24" {
		t.Errorf("the network with the subnet of an operator has %s, want no other one", got)
	}
	if owner, held := w.snapshot().Holder(store.ClaimSubnet, "10.0.3.0/24"); !held || owner != front {
		t.Errorf("10.0.3.0/24 belongs to %s, want the network that has got it", owner)
	}
	if got := w.subnets(w.Network("next")); got != "10.0.4.0/24" {
		t.Errorf("the next network has %s, want the first subnet that is free", got)
	}
}

func TestANetworkGrowsWithinThePools(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		pool   string
		length uint32
		have   string
		want   string
	}{
		{"10.0.0.0/8", 24, "10.0.0.0/20", "10.0.16.0/20"},
		{"10.0.0.0/8", 24, "10.0.0.0/16", ""}, // it is large enough
		{"10.0.0.0/16", 24, "10.0.0.0/19", "10.0.32.0/20"},
		{"10.0.0.0/23", 24, "10.0.0.0/24", "10.0.1.0/24"},
		{"10.0.0.0/24", 24, "10.0.0.0/24", ""},
		{"10.0.0.0/16", 28, "10.0.0.0/28", "10.0.1.0/24"}, // two networks never share a /24
		{"10.0.0.0/23", 28, "10.0.0.0/28", "10.0.1.0/24"},
	} {
		w := newNetworkWorld(t)
		w.mustSet(&modelv1.NetworkSettings{Encryption: modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF, AddressPools: []string{test.pool}, SubnetLength: test.length})
		x := id.New()
		ops := []*logv1.Operation{{Op: &logv1.Operation_PutNetwork{PutNetwork: &modelv1.Network{
			Id: x.Bytes(), Spec: &modelv1.NetworkSpec{Name: "front"}, Subnets: []string{test.have}}}}}
		for b := range networkspec.Blocks(prefixOf(test.have)) {
			ops = append(ops, &logv1.Operation{Op: &logv1.Operation_Claim{Claim: &modelv1.Claim{Kind: store.ClaimSubnet, Key: b.String(), Owner: x.Bytes()}}})
		}
		w.Do(ops...)
		got := ""
		if subnet, ok := nextSubnet(w.snapshot(), w.snapshot().Network(x)); ok {
			got = subnet.String()
		}
		if got != test.want {
			t.Errorf("pool %s with subnets of length %d: after %s comes %q, want %q", test.pool, test.length, test.have, got, test.want)
		}
	}
}
