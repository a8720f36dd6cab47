package plan

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/skep-project/skep/agent/network/diff"
	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/state"
	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// drawSecondNetworks connects some of the services and tasks of networktest.DrawState with the first network, too.
func drawSecondNetworks(t *rapid.T, in *dispatchv1.NetworkState) {
	first := in.GetNetworks()[0]
	for i, svc := range in.GetServices() {
		if i > 0 && rapid.Bool().Draw(t, "second virtual address") {
			svc.VirtualAddresses = append(svc.VirtualAddresses, networktest.Attachments(first, netip.AddrFrom4([4]byte{10, 0, 0, byte(2 + i)}).String())...)
		}
	}
	for i, x := range in.GetTasks() {
		if all := x.GetAttachments(); len(all) > 0 && !slices.Equal(all[0].GetNetwork(), first.GetId()) && rapid.Bool().Draw(t, "second network") {
			x.Attachments = append(x.Attachments, networktest.Attachments(first, netip.AddrFrom4([4]byte{10, 0, 0, byte(100 + i)}).String())...)
		}
	}
}

// replacePart replaces one part of a map by another.
func replacePart[K, V comparable](all, old, next map[K]V) {
	set, removed := diff.Maps(next, old)
	maps.DeleteFunc(all, func(k K, _ V) bool { _, is := removed[k]; return is })
	maps.Copy(all, set)
}

// replaceRules changes a ruleset as a firewall does. It fails where the kernel does.
func replaceRules(t *rapid.T, all, old, next Ruleset) {
	c := all.Difference(old, next)
	for e := range c.Removed {
		if _, has := all.Elements[e]; !has {
			t.Fatalf("element %v is removed but does not exist", e)
		}
	}
	all.Apply(c)
	all.Apply(TableChange{Deleted: all.UnusedBalancers()})
	for e, value := range all.Elements {
		if chain := value[min(len(value), len(Jump)):]; value == Jump+chain && !hasKey(all.Balancers, chain) {
			t.Fatalf("element %v needs chain %s", e, chain)
		}
	}
}

// drawBasis returns a basis for a plan, which is mostly that of the last one.
func drawBasis(t *rapid.T, s *state.State, last *Basis) *Basis {
	next := &Basis{State: s, Attached: map[id.ID]bool{}, Underlay: last.Underlay, IPv6: last.IPv6}
	for x := range s.Tasks.All() {
		next.Attached[x] = rapid.IntRange(0, 3).Draw(t, "attached") > 0
	}
	if rapid.Bool().Draw(t, "a container without a task") {
		next.Attached[id.New()] = true
	}
	if rapid.IntRange(0, 3).Draw(t, "a node is silent") < 2 {
		if n := overlay.Number(rapid.IntRange(1, 3).Draw(t, "silent node")); n != s.Self {
			next.State = s.Avoiding(map[overlay.Number]overlay.Outage{n: {Lost: rapid.Bool().Draw(t, "lost")}}, next.Attached)
		}
	}
	return next
}

func TestAChangeOfSomeServicesGivesTheSameObjectsAsAFreshPlan(t *testing.T) {
	ids := make([]id.ID, 60)
	for i := range ids {
		ids[i] = id.New()
	}
	changes, ofPorts := 0, 0
	rapid.Check(t, func(t *rapid.T) {
		in, last, kernel := networktest.DrawState(t, ids), &Basis{Underlay: testUnderlay, IPv6: IPv6Host{HasClients: true}}, Plans{}
		if rapid.Bool().Draw(t, "no port") { // few of the other states have none
			for _, svc := range in.GetServices() {
				svc.Ports = nil
			}
			for _, x := range in.GetTasks() {
				x.HostPorts, x.PublishedAddress = nil, nil
			}
		}
		drawSecondNetworks(t, in)
		var parsed *state.State
		for i := range rapid.IntRange(2, 8).Draw(t, "states") {
			if i > 0 {
				in = networktest.DrawChange(t, in)
			}
			s, err := state.Parse(in, parsed, false)
			if err != nil {
				t.Fatal(err)
			}
			next := drawBasis(t, s, last)
			parsed, s = s, next.State
			o := planIPv4(s, next.Attached, next.Underlay)
			want := Plans{o, planIPv6(s, o, next.Underlay, next.IPv6)}
			if last.State != nil {
				before, after, err := last.Difference(next, nil)
				if err == nil {
					changes++
					if s.HasPorts() {
						ofPorts++
					}
					kernel.IPv4.replace(t, before.IPv4, after.IPv4)
					kernel.IPv4.compare(t, want.IPv4)
					kernel.IPv6.replace(t, before.IPv6, after.IPv6)
					kernel.IPv6.compare(t, want.IPv6)
				} else if !errors.Is(err, ErrManyChanges) {
					t.Fatal(err)
				}
			}
			last, kernel = next, want
		}
	})
	if changes == ofPorts || ofPorts == 0 {
		t.Errorf("%d changes did not need a comparison of all objects, %d of them with published ports", changes, ofPorts)
	}
}

func TestOtherChangesNeedAComparisonOfAllObjects(t *testing.T) {
	for name, change := range map[string]func(s *networktest.Swarm, next *Basis){
		"":                           func(*networktest.Swarm, *Basis) {},
		"the key":                    func(_ *networktest.Swarm, next *Basis) { next.Key = networktest.Key(2) },
		"the MTU of the host":        func(_ *networktest.Swarm, next *Basis) { next.Underlay.MTU-- },
		"the MTU of the swarm":       func(s *networktest.Swarm, _ *Basis) { s.MTU = 1400 },
		"the links of the host":      func(_ *networktest.Swarm, next *Basis) { next.Underlay.Links = []string{"eth1"} },
		"the IPv6 address of a host": func(_ *networktest.Swarm, next *Basis) { next.IPv6.HasClients = true },
		"a node":                     func(s *networktest.Swarm, _ *Basis) { s.Hosts[4] = "10.99.0.14" },
		"a network":                  func(s *networktest.Swarm, _ *Basis) { s.Networks[0].Isolated = true },
		"a port of the service":      func(s *networktest.Swarm, _ *Basis) { networktest.Publish(s.Services[0], networktest.TCP, 8080, 80) },
		"a port of a task": func(s *networktest.Swarm, _ *Basis) {
			s.Tasks[1].HostPorts = []*modelv1.PublishedPort{{Published: 9090, Target: 90}}
		},
	} {
		s, api := networktest.Example()
		last := &Basis{State: networktest.Parse(t, proto.CloneOf(s.StateOf(2))), Underlay: testUnderlay}
		next := &Basis{Underlay: testUnderlay}
		api[0].Ready = false
		change(s, next)
		next.State = networktest.Parse(t, proto.CloneOf(s.StateOf(2)))
		for _, x := range [][2]*Basis{{last, next}, {next, last}} {
			if _, _, err := x[0].Difference(x[1], nil); errors.Is(err, ErrManyChanges) != (name != "") {
				t.Errorf("one task and %q have changed: %v", name, err)
			}
		}
	}
}

func TestTheEndOfAContainerWithoutATaskChangesNoObject(t *testing.T) {
	s, _ := networktest.Example()
	now := networktest.Parse(t, s.StateOf(2))
	last := &Basis{State: now, Underlay: testUnderlay, Attached: map[id.ID]bool{id.New(): true}}
	before, after, err := last.Difference(&Basis{State: now, Underlay: testUnderlay}, nil)
	if err != nil || !reflect.DeepEqual(before, after) {
		t.Errorf("from %v to %v, %v; want equal objects", before, after, err)
	}
}

// replace changes o as the router changes the kernel.
func (o *Objects) replace(t *rapid.T, old, next Objects) {
	replacePart(o.Routes, old.Routes, next.Routes)
	replacePart(o.Rules, old.Rules, next.Rules)
	replacePart(o.Neighbours, old.Neighbours, next.Neighbours)
	replacePart(o.Tunnels, old.Tunnels, next.Tunnels)
	replacePart(o.Ready, old.Ready, next.Ready)
	maps.DeleteFunc(o.UDPPorts, func(port uint16, _ map[netip.AddrPort]none) bool { _, was := old.UDPPorts[port]; return was })
	maps.Copy(o.UDPPorts, next.UDPPorts)
	maps.DeleteFunc(o.FloatingUDPPorts, func(at netip.AddrPort, _ FloatingUDPPort) bool { return hasKey(old.FloatingUDPPorts, at) })
	maps.Copy(o.FloatingUDPPorts, next.FloatingUDPPorts)
	maps.DeleteFunc(o.Containers, func(x id.ID, _ Container) bool { _, was := old.Containers[x]; return was })
	maps.Copy(o.Containers, next.Containers)
	replaceRules(t, o.Router, old.Router, next.Router)
	replaceRules(t, o.Host, old.Host, next.Host)
}

func (o *Objects) compare(t *rapid.T, want Objects) {
	for _, x := range [][2]any{
		{o.Routes, want.Routes}, {o.Rules, want.Rules}, {o.Neighbours, want.Neighbours}, {o.Tunnels, want.Tunnels}, {o.Ready, want.Ready},
		{o.UDPPorts, want.UDPPorts}, {o.Containers, want.Containers}, {o.Router, want.Router}, {o.Host, want.Host}, {o.VXLAN, want.VXLAN}, {o.WireGuard, want.WireGuard},
		{o.FloatingUDPPorts, want.FloatingUDPPorts},
	} {
		if !reflect.DeepEqual(x[0], x[1]) && fmt.Sprint(x[:]...) != "map[] map[]" { // nil is an empty map
			t.Fatalf("after the change: %v\nwant %v", x[0], x[1])
		}
	}
}
