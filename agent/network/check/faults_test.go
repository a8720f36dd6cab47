package check

import (
	"maps"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/skep-project/skep/agent/network/hostfirewall/foreign"
	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/agent/network/nftables"
	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/agent/network/state"
	"github.com/skep-project/skep/internal/containerip"
	"github.com/skep-project/skep/internal/id"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

func routeTo(a netip.Addr) plan.RouteKey {
	return plan.RouteKey{Table: plan.TableMain, Destination: netip.PrefixFrom(a, a.BitLen())}
}

// observed returns what the kernel has if it has exactly the planned objects.
func observed(s *state.State, o plan.Objects, now time.Time) Observation {
	have := Observation{
		Objects:   plan.Objects{Routes: maps.Clone(o.Routes), Rules: maps.Clone(o.Rules), Neighbours: maps.Clone(o.Neighbours), Tunnels: maps.Clone(o.Tunnels)},
		HasRouter: true, Links: map[string]int{plan.Uplink: 1500, plan.HostLink: 1500, overlay.VXLANLink: o.VXLAN.MTU, overlay.WireGuardLink: o.WireGuard.MTU},
		IPv6: plan.Objects{Routes: map[plan.RouteKey]plan.Hop{}}, WantIPv6: plan.Objects{Routes: map[plan.RouteKey]plan.Hop{routeTo(containerip.ToIPv6(netip.MustParseAddr("10.0.1.13"))): {}}},
		RouterTables: nftables.Tables{"ip": {"set allowed": "a"}}, WantRouterTables: nftables.Tables{"ip": {"set allowed": "a"}, "ip6": {"map ports": "a"}},
		Encryption: localv1.LinkEncryption_LINK_ENCRYPTION_KERNEL, Handshakes: map[wgtypes.Key]time.Time{},
	}
	maps.Copy(have.IPv6.Routes, have.WantIPv6.Routes)
	have.RouterTables["ip6"] = maps.Clone(have.WantRouterTables["ip6"])
	for _, c := range o.Containers {
		have.Links[c.Link] = c.MTU
	}
	for _, key := range s.Keys {
		have.Handshakes[key] = now.Add(-time.Minute)
	}
	return have
}

func TestEachDifferenceOfTheKernelIsAFault(t *testing.T) {
	t.Parallel()
	in, api := networktest.Example()
	in.Encryption = networktest.WireGuardOn
	for i, x := range api {
		x.Slot = uint64(i + 1)
	}
	s := networktest.Parse(t, in.StateOf(2))
	basis := &plan.Basis{State: s, Attached: map[id.ID]bool{networktest.TaskID(api[1]): true}, Key: networktest.Key(2), Underlay: testUnderlay}
	o := basis.Plan().IPv4
	now := time.Unix(1000, 0)
	address := func(text string) plan.RouteKey { return routeTo(netip.MustParseAddr(text)) }
	for _, test := range []struct {
		change func(have *Observation)
		want   string
	}{
		{func(*Observation) {}, ""},
		{func(have *Observation) { have.HasRouter = false }, "the router of this node is missing"},
		{func(have *Observation) { delete(have.Links, plan.LinkOf(networktest.TaskID(api[1]))) }, "the link between the router and api.2 is missing or off: " + plan.LinkOf(networktest.TaskID(api[1]))},
		{func(have *Observation) {
			delete(have.Links, overlay.VXLANLink)
			delete(have.Routes, address("10.0.1.11")) // the kernel deletes it with the link
			clear(have.Tunnels)
		}, "the link to the routers of other nodes is missing or off: vx"},
		{func(have *Observation) { have.Links[overlay.WireGuardLink] = 1500 }, "the link that encrypts the packets to other nodes has the MTU 1500 instead of 1420: wg"},
		{func(have *Observation) { have.Settings = []Setting{{"router", "ipv4/ip_forward", "1", "0"}} },
			"the setting /proc/sys/net/ipv4/ip_forward of the router is 0 instead of 1"},
		{func(have *Observation) { have.RouterConnections = Connections{Tracked: 60000, Limit: 65536} }, ""},
		{func(have *Observation) { have.RouterConnections = Connections{Tracked: 65530, Limit: 65536} },
			`the router tracks 65530 of at most 65536 connections, so the kernel drops new ones: raise the limit with "sysctl -w net.netfilter.nf_conntrack_max=131072" on the host`},
		{func(have *Observation) { have.RouterTables["ip"] = nil }, "the firewall rules of the router are missing: table ip skep"},
		{func(have *Observation) { have.RouterTables["ip"] = nftables.Table{"set allowed": "", "chain x": ""} },
			"the firewall rules of the router are not those of the daemon: chain x, set allowed of table ip skep"},
		{func(have *Observation) { delete(have.RouterTables, "ip6") }, "the firewall rules of the router are missing: table ip6 skep"},
		{func(have *Observation) { clear(have.IPv6.Routes) }, "over IPv6: the router's route to api.3 (10.0.1.13) is missing or wrong"},
		{func(have *Observation) { delete(have.Routes, address("10.0.1.13")) }, "the router's route to api.3 (10.0.1.13) is missing or wrong"},
		{func(have *Observation) { have.Routes[address("10.0.9.9")] = plan.Hop{} }, "the router has a route that the daemon did not make: 10.0.9.9/32 in table 254 with metric 0"},
		{func(have *Observation) {
			delete(have.Rules, plan.Rule{Priority: 999, Marked: true, Jump: 32766})
		},
			"a routing rule of the router is missing: 999 with mark 0 for table 0"},
		{func(have *Observation) { delete(have.Tunnels, overlay.Number(3).HardwareAddr()) }, "the router's routes to node 3 (10.99.0.13) are incomplete"},
		{func(have *Observation) { have.Handshakes[s.Keys[3]] = time.Time{} }, "node 3 (10.99.0.13) has not answered yet: its UDP port 51820 may be blocked"},
		{func(have *Observation) { have.Handshakes[s.Keys[3]] = now.Add(-4 * time.Minute) },
			"node 3 (10.99.0.13) has not answered for 4m0s: its UDP port 51820 may be blocked"},
		{func(have *Observation) {
			have.Encryption, have.Handshakes = localv1.LinkEncryption_LINK_ENCRYPTION_PROCESS, nil
		}, "the process that encrypts the packets to other nodes does not run"},
		{func(have *Observation) { have.PortTaken = true },
			"the process that encrypts the packets to other nodes does not run, and UDP port 51820 is in use: " + PortHint},
		{func(have *Observation) {
			have.Firewalls.Findings = []foreign.Finding{{Chain: foreign.Chain{Family: "ip", Table: "filter", Name: "FORWARD"}, Problem: foreign.DropsByPolicy}}
		},
			"the host drops forwarded packets: chain FORWARD of table ip filter has the policy drop"},
		{func(have *Observation) {
			have.Firewalls.Findings = []foreign.Finding{
				{Chain: foreign.Chain{Name: "FORWARD", Legacy: "iptables-legacy"}, Problem: foreign.RefusesByLastRule},
				{Chain: foreign.Chain{Name: "FORWARD", Legacy: "ip6tables-legacy"}, Problem: foreign.Unreadable, Err: exec.ErrNotFound},
			}
		}, "the host refuses forwarded packets: the last rule of chain FORWARD of iptables-legacy" +
			"\nthe host has rules of legacy iptables, which may refuse forwarded packets, but no program ip6tables-legacy to read them: install the package iptables"},
	} {
		have := observed(s, o, now)
		test.change(&have)
		if got := strings.Join(sentences(faultsOf(s, o, have, now)), "\n"); got != test.want {
			t.Errorf("got  %s\nwant %s", got, test.want)
		}
	}
	delete(s.Keys, 3)
	s.WithoutIPv4[4] = netip.MustParseAddr("fd99::14")
	o = basis.Plan().IPv4
	want := []string{
		"node 4 (fd99::14) has no IPv4 address, and hosts exchange unencrypted packets only over IPv4",
		"node 3 (10.99.0.13) has no WireGuard key of its own: update its daemon, or give it its own state directory",
	}
	if got := sentences(faultsOf(s, o, observed(s, o, now), now)); !slices.Equal(got, want) {
		t.Errorf("a node without an IPv4 address, and one without a key: %q; want %q", got, want)
	}
}

func TestCheckNamesSilentNodesOnce(t *testing.T) {
	t.Parallel()
	in, _ := networktest.Example()
	s := networktest.Parse(t, in.StateOf(2))
	now := time.Unix(1000, 0)
	silent := map[overlay.Number]overlay.Outage{1: {Since: now.Add(-14 * time.Second)}, 3: {Since: now.Add(-time.Hour)}}
	got := silenceFaults(s, silent, []fault{{text: "node 3 has a fault", node: 3}}, now)
	want := []fault{{text: "node 1 (10.99.0.11) has not answered for 14s: new connections to services avoid it", node: 1}}
	if !slices.Equal(got, want) {
		t.Errorf("faults: %v; want %v", got, want)
	}
	if got := silenceFaults(s, silent, []fault{{text: "no link", node: otherNodes}}, now); got != nil {
		t.Errorf("faults without a link to other nodes: %v; want none", got)
	}
}

func TestProblemsOfOtherFirewallsAreNamed(t *testing.T) {
	k := networktest.NewLAN(t).Outside
	for _, tt := range []struct{ name, table, want string }{
		{"a policy", `table ip filter { chain FORWARD { type filter hook forward priority 0; policy drop; }; }`, "the host drops forwarded packets: chain FORWARD of table ip filter has the policy drop"},
		{"a last rule", `table ip filter { chain FORWARD { type filter hook forward priority 0; ip saddr 10.0.0.0/8 accept; counter log drop; }; }`,
			"the host refuses forwarded packets: the last rule of chain FORWARD of table ip filter"},
		{"a last rule for some packets", `table ip filter { chain FORWARD { type filter hook forward priority 0; ct state invalid drop; }; }`, ""},
		{"a last rule in a subchain", `table ip filter { chain rest { drop; }; chain FORWARD { type filter hook forward priority 0; jump rest; }; }`,
			"the host refuses forwarded packets: the last rule of chain rest of table ip filter"},
		{"a subchain that has specific rules and two uses", `table ip filter { chain both { ip saddr 192.0.2.1 drop; iif lo accept; drop; }
			chain FORWARD { type filter hook forward priority 0; jump both; }; chain INPUT { type filter hook input priority 0; jump both; }; }`,
			"the host refuses forwarded packets, and Skep cannot make an exception for containers: chain both of table ip filter ends with a rule for all packets, " +
				"and is called in more than one place; move that rule to the chains that call it"},
		{"a rule after those for containers", `table ip filter { chain FORWARD { type filter hook forward priority 0; policy drop;
			iifname "skep0" accept comment "skep"; oifname "skep0" accept comment "skep"; ip saddr 192.0.2.1 drop; }; }`,
			"rules in chain FORWARD of table ip filter do not apply to containers and published ports, because Skep's own rules precede them; " +
				"if that lasts longer than 5 seconds, see the daemon's log"},
		{"a rule after the last rule", `table ip filter { chain FORWARD { type filter hook forward priority 0;
			iifname "skep0" accept comment "skep"; oifname "skep0" accept comment "skep"; reject; ip saddr 192.0.2.1 drop; }; }`,
			"a rule in chain FORWARD of table ip filter does not protect containers and published ports, because it follows a rule that refuses all packets; move it before that rule"},
		{"a verdict map after the last rule", `table ip filter { chain FORWARD { type filter hook forward priority 0;
			iifname "skep0" accept comment "skep"; oifname "skep0" accept comment "skep"; reject; ip saddr vmap { 192.0.2.1 : drop }; }; }`,
			"a rule in chain FORWARD of table ip filter does not protect containers and published ports, because it follows a rule that refuses all packets; move it before that rule"},
		{"another hook", `table ip filter { chain INPUT { type filter hook input priority 0; policy drop; }; }`, ""},
	} {
		var report foreign.Report
		must(t, k.Do(func() (err error) {
			if err := networktest.Nft(t.Context(), "flush ruleset\n"+tt.table); err != nil {
				return err
			}
			report, err = foreign.Exception{Link: plan.HostLink, Comment: "skep"}.Inspect(t.Context())
			return err
		}))
		var texts []string
		for _, f := range slices.Concat(refusalFaults(report.Findings), bypassFaults(report.Findings)) {
			texts = append(texts, f.text)
		}
		if got := strings.Join(texts, "\n"); got != tt.want {
			t.Errorf("%s: %q; want %q", tt.name, got, tt.want)
		}
	}
}
