package control

import (
	"fmt"
	"net/netip"
	"testing"

	"pgregory.net/rapid"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/networkspec"
	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TestTwoLeadersGiveNoSubnetOrPortTwice lets a former leader propose a change that it has made from a state without the
// change of the next one. The pool has eight subnets, so most networks compete for them.
func TestTwoLeadersGiveNoSubnetOrPortTwice(t *testing.T) {
	t.Parallel()
	both := 0
	rapid.Check(t, func(r *rapid.T) {
		w := newNetworkWorld(t)
		w.mustSet(&modelv1.NetworkSettings{Encryption: modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF, AddressPools: []string{"10.0.0.0/21"}, SubnetLength: 28})
		other := w.Create(web())
		for range rapid.IntRange(1, 12).Draw(r, "steps") {
			former, next := w.drawRequest(r), w.drawRequest(r)
			accepted := false
			w.Raft.Before = func([]byte) error {
				w.Raft.Before = nil
				accepted = next() == nil
				return nil
			}
			if err := former(); err == nil && accepted {
				both++
			}
			w.Raft.Before = nil
			if fault := givenTwice(w.snapshot()); fault != "" {
				r.Fatal(fault)
			}
			w.drawTasks(r, other)
			w.deleteRemoved()
		}
	})
	if both == 0 {
		t.Error("the changes of two leaders were never both accepted")
	}
}

// drawRequest returns a random request for a network or a port. The managers refuse some of them.
func (w *world) drawRequest(r *rapid.T) func() error {
	network, service := fmt.Sprint("net", rapid.IntRange(0, 5).Draw(r, "network")), fmt.Sprint("service", rapid.IntRange(0, 3).Draw(r, "service"))
	port := rapid.SampledFrom([]string{"8080:80", "8081:80", "53:53/udp"}).Draw(r, "port")
	switch rapid.IntRange(0, 9).Draw(r, "request") {
	case 0, 1, 2:
		return func() error { _, err := w.TryNetwork(network); return err }
	case 3:
		subnet := rapid.SampledFrom([]string{"10.0.1.0/24", "10.0.2.0/23", "10.0.3.16/28"}).Draw(r, "subnet")
		return func() error { _, err := w.TryNetwork(network, subnet); return err }
	case 4:
		return func() error { return w.removeNetwork(network) }
	case 5:
		return func() error { return GrowNetworks(w.Context(), w.DB) }
	case 6:
		return func() error { _, err := w.CreateService(w.Ctx(), publishing(service, port, "80")); return err }
	case 7:
		return func() error { _, err := w.CreateService(w.Ctx(), publishingOnHosts(service, port)); return err }
	case 8:
		return func() error {
			if w.snapshot().ServiceByName(service) == nil {
				return nil
			}
			return w.Update(service, func(u *controlv1.UpdateServiceRequest) { u.Spec.Ports, u.Template.HostPorts = ports(port), nil })
		}
	}
	return func() error {
		_, err := w.RemoveService(w.Ctx(), &controlv1.RemoveServiceRequest{RequestId: newRequestID(), Ref: service})
		return err
	}
}

// drawTasks can give most addresses of a network to tasks, so that it has to grow.
func (w *world) drawTasks(r *rapid.T, service id.ID) {
	if !rapid.Bool().Draw(r, "tasks") {
		return
	}
	for n := range w.snapshot().Networks() {
		x, used := id.Of(n.GetId()), false
		for range w.snapshot().AddressHolders(x) {
			used = true
		}
		if !used && !n.GetRemoving() && len(n.GetSpec().GetSubnets()) == 0 {
			w.fill(service, x, n.GetSubnets()[0], 10)
			return
		}
	}
}

// deleteRemoved deletes the networks that are being removed, unless tasks have their addresses.
func (w *world) deleteRemoved() {
	for n := range w.snapshot().Networks() {
		if n.GetRemoving() {
			_ = w.Raft.Do(&logv1.Operation{Op: &logv1.Operation_Delete{Delete: &logv1.Delete{Kind: store.KindNetwork, Key: n.GetId()}}})
		}
	}
}

// givenTwice describes a subnet or port that two owners have, or returns "".
func givenTwice(snap *store.Snapshot) string {
	networks := map[netip.Prefix]id.ID{} // by the ranges that two networks must not share
	for n := range snap.Networks() {
		for _, text := range n.GetSubnets() {
			for b := range networkspec.Blocks(prefixOf(text)) {
				if other, taken := networks[b]; taken && other != id.Of(n.GetId()) {
					return fmt.Sprintf("network %s has subnet %s in %s, and so has network %s", n.GetSpec().GetName(), text, b, snap.Network(other).GetSpec().GetName())
				}
				networks[b] = id.Of(n.GetId())
			}
		}
	}
	services := map[portspec.Port]string{} // by the ports of every node
	for svc := range snap.Services() {
		for _, p := range svc.GetSpec().GetPorts() {
			port, name := portspec.Of(p), svc.GetSpec().GetName()
			if svc.GetRemoving() {
				continue
			}
			if other, taken := services[port]; taken || port.Number == 0 {
				return fmt.Sprintf("service %s publishes port %s, and so does service %q", name, port, other)
			}
			services[port] = name
		}
	}
	for svc := range snap.Services() {
		for _, p := range snap.Revision(id.Of(svc.GetId()), svc.GetTarget()).GetTemplate().GetHostPorts() {
			if other, taken := services[portspec.Of(p)]; taken && !svc.GetRemoving() {
				return fmt.Sprintf("service %s publishes port %s on the hosts of its tasks, and service %s on every node", svc.GetSpec().GetName(), portspec.Of(p), other)
			}
		}
	}
	return ""
}
