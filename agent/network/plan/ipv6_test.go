package plan

import (
	"maps"
	"net/netip"
	"strings"
	"testing"

	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/agent/network/state"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/containerip"
	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TestRulesContainTheAddressesOfThePlan compares the constants that both have.
func TestRulesContainTheAddressesOfThePlan(t *testing.T) {
	for rules, want := range map[string]string{
		routerIPv6Rules: containerip.IPv6Prefix.String(), hostIPv6Rules: "dnat to " + containerip.ToIPv6(RouterAddress.Addr()).String() + "\n",
	} {
		if !strings.Contains(rules, want) {
			t.Errorf("the rules do not contain %q", want)
		}
	}
}

func TestElementsOfANetworkWithIPv6(t *testing.T) {
	s, api := networktest.Example()
	s.Networks[0].Ipv6, s.Networks[0].Metadata = true, true
	api[1].Ready, api[1].Stopping = false, true
	mine := networktest.TaskID(api[1])
	parsed := networktest.Parse(t, s.StateOf(2))
	o := planIPv4(parsed, map[id.ID]bool{mine: true}, testUnderlay)
	a := func(address string) string { return containerip.ToIPv6(netip.MustParseAddr(address)).String() }
	web := a("10.0.1.0") + "/120"
	want := map[Element]string{
		{"allowed", web + " . " + web}: "", {"outgoing", web}: "",
		{"node_marks", "02:5e:00:00:00:01"}: "1", {"node_marks", "02:5e:00:00:00:03"}: "3",
		{"node_zones", "02:5e:00:00:00:01"}: "1", {"node_zones", "02:5e:00:00:00:03"}: "3",
		{"hairpin", a("10.0.1.12") + " . " + a("10.0.1.12")}: "",
		{"metadata_clients", a("10.0.1.12")}:                 "",
		{"vips", a("10.0.1.2")}:                              "jump b2",
		{"backends", a("10.0.1.2") + " . 0"}:                 a("10.0.1.11"),
		{"backends", a("10.0.1.2") + " . 65536"}:             a("10.0.1.13"),
		{"draining", a("10.0.1.12")}:                         a("10.0.1.11"),
	}
	service := o.Router.Elements[Element{"task_services", "10.0.1.12"}]
	want[Element{"draining_services", a("10.0.1.12") + " . " + service}] = ""
	for _, address := range []string{"10.0.1.11", "10.0.1.12", "10.0.1.13"} {
		want[Element{"task_services", a(address)}] = service
	}
	got := planIPv6(parsed, o, testUnderlay, IPv6Host{HasClients: true}).Router
	if !maps.Equal(got.Elements, want) {
		t.Errorf("elements: %v\nwant %v", got.Elements, want)
	}
	if !hasKey(got.Balancers, "b2") || got.Family != "ip6" {
		t.Errorf("balancers: %v of family %s; want b2 of ip6", got.Balancers, got.Family)
	}
	delete(want, Element{"outgoing", web})
	if got := planIPv6(parsed, o, testUnderlay, IPv6Host{}).Router.Elements; !maps.Equal(got, want) {
		t.Errorf("elements on a host without IPv6: %v\nwant %v", got, want)
	}
}

func TestIPv6NeedsTheMTUThatWarningsName(t *testing.T) {
	t.Parallel()
	for encrypted, settings := range map[bool]*modelv1.NetworkSettings{true: {}, false: {Encryption: modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF}} {
		s, mtu := &state.State{Encrypted: encrypted}, int(clusterspec.IPv6DataPathMTU(settings))
		if !carriesIPv6(s, Underlay{MTU: mtu}) || carriesIPv6(s, Underlay{MTU: mtu - 1}) {
			t.Errorf("encrypted %v: containers get packets of %d bytes with the MTU %d, want %d", encrypted, containerMTU(s, Underlay{MTU: mtu}), mtu, MinIPv6MTU)
		}
	}
}
