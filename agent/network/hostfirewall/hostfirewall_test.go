package hostfirewall

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/network/hostfirewall/firewalld"
	"github.com/skep-project/skep/agent/network/hostfirewall/foreign"
	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/internal/testenv"
)

// The tests with the real ufw and firewalld are in integration/lab/hosts.

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func runIn(t *testing.T, host *netns.Namespace, script string) {
	t.Helper()
	must(t, host.Do(func() error {
		if out, err := exec.CommandContext(t.Context(), "sh", "-ec", script).CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", script, err, out)
		}
		return nil
	}))
}

// TestClosedPortsAreNamedAndTheFixOpensThem also connects to the TCP port after the fix.
func TestClosedPortsAreNamedAndTheFixOpensThem(t *testing.T) {
	testenv.Need(t, "iptables-nft", "iptables-legacy", "iptables", "ip")
	nft := func(rules string) string {
		return "nft 'table inet filter { chain closed { reject; }; chain input { type filter hook input priority 0; " + rules + "; }; }'"
	}
	iptables := func(backend, rules string) string {
		return "iptables-" + backend + " -w 5 " + strings.ReplaceAll(rules, "; ", "; iptables-"+backend+" -w 5 ")
	}
	const (
		both     = "2377/tcp, 51820/udp"
		standard = "-P INPUT DROP; -A INPUT -i lo -j ACCEPT; -A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT; -A INPUT -p icmp -j ACCEPT; "
	)
	lan := networktest.NewLAN(t)
	for i, tt := range []struct{ name, script, closed, denying string }{
		{"no firewall", "true", "", ""},
		{"a policy", nft("policy drop; iif lo accept; ct state established,related accept; ip protocol icmp accept; ip6 nexthdr tcp accept; tcp dport 22 accept"), both, "nftables"},
		{"verdict maps", nft(`ct state vmap { established : accept, invalid : drop }; iifname vmap { "lo" : accept, "eth0" : jump closed }`), both, "nftables"},
		{"sets", nft("policy drop; tcp dport { 22, 2000-2376, 2378-3000 } accept; meta l4proto { tcp, udp } th dport { 53, 51820 } accept"), "2377/tcp", "nftables"},
		{"intervals", nft("policy drop; tcp dport { 22, 2377-2400 } accept; udp dport 51821-52000 accept"), "51820/udp", "nftables"},
		{"one closed port", nft("ip saddr 192.0.2.1 drop; tcp dport 2377 counter goto closed"), "2377/tcp", ""},
		{"a bridge for containers", "ip link add docker0 up type bridge; ip address add 172.17.0.1/16 dev docker0; " + nft(`policy drop; iifname "docker*" accept`), both, "nftables"},
		{"only IPv6", "nft 'table ip6 filter { chain input { type filter hook input priority 0; policy drop; }; }'", "", ""},
		{"iptables", iptables("nft", standard+"-A INPUT -p udp -m multiport --dports 53,51000:52000 -j ACCEPT"), "2377/tcp", "iptables"},
		{"legacy iptables", iptables("legacy", standard+"-A INPUT -p tcp ! --dport 1:1024 -j ACCEPT"), "51820/udp", "iptables"},
		{"a chain that returns", iptables("nft", "-N own; -A INPUT -j own; -A own -m addrtype --dst-type LOCAL -j RETURN; -A own -j DROP"), "", ""},
	} {
		host := lan.ConnectHost(uint32(i))
		runIn(t, host, tt.script)
		var problems []Problem
		var denying string
		read := func() (err error) {
			if denying, err = DenyingInput(t.Context()); err == nil {
				problems, err = Problems(t.Context(), netip.Addr{}, []Port{{"tcp", 2377}, {"udp", 51820}})
			}
			return err
		}
		must(t, host.Do(read))
		var closed []string
		for _, p := range problems {
			_, ports, _ := strings.Cut(p.Text, "connect to ")
			ports, _, _ = strings.Cut(ports, " (")
			closed = append(closed, ports)
			runIn(t, host, p.Fix)
		}
		if got := strings.Join(closed, "; "); got != tt.closed || denying != tt.denying {
			t.Errorf("%s: closed %q, denied by %q; want %q and %q", tt.name, got, denying, tt.closed, tt.denying)
		}
		if must(t, host.Do(read)); len(problems) > 0 {
			t.Errorf("%s: after the fix: %v; want no problem", tt.name, problems)
		}
		if strings.Contains(tt.closed, "tcp") {
			must(t, connect(t.Context(), lan.Outside, host, fmt.Sprintf("10.99.0.%d:2377", 10+i)))
		}
	}
}

func TestPortsForSomeSourcesOrLinksAreNamedAndTheFixAdmitsOnlyOneNode(t *testing.T) {
	testenv.Need(t, "iptables-nft", "iptables", "ip")
	nft := func(rules string) string {
		return "nft 'table inet filter { chain input { type filter hook input priority 0; " + rules + "; }; }'"
	}
	lan := networktest.NewLAN(t)
	node, stranger := lan.ConnectHost(100), lan.ConnectHost(101)
	for i, script := range []string{
		nft("ip saddr 192.0.2.5 accept; reject"),
		nft("ip saddr != 192.0.2.0/24 reject"),
		nft("tcp dport 2377 ip saddr != { 192.0.2.5, 192.0.2.7 } reject"),
		nft("ip saddr != 192.0.2.5-192.0.2.9 reject"),
		"ip link add eth1 up type veth; ip address add 172.17.0.1/16 dev eth1; " + nft("iifname eth1 accept; reject"),
		"iptables-nft -A INPUT ! -s 192.0.2.5 -p tcp --dport 2377 -j REJECT",
		"iptables-nft -N nodes; iptables-nft -A INPUT -j nodes; iptables-nft -A nodes -s 192.0.2.5 -j RETURN; iptables-nft -A nodes -j REJECT",
	} {
		host, address := lan.ConnectHost(uint32(i)), fmt.Sprintf("10.99.0.%d:2377", 10+i)
		runIn(t, host, script)
		var problems []Problem
		must(t, host.Do(func() (err error) {
			problems, err = Problems(t.Context(), netip.Addr{}, []Port{{"tcp", 2377}})
			return err
		}))
		if len(problems) != 1 || problems[0].Kind != RestrictedPorts || !strings.Contains(problems[0].Text, "refuses others on eth0 (") {
			t.Errorf("%s: got %v, want a port that is restricted on eth0", script, problems)
			continue
		}
		runIn(t, host, strings.ReplaceAll(problems[0].Fix, nodeIP, "10.99.0.110"))
		if err := connect(t.Context(), node, host, address); err != nil {
			t.Errorf("%s: the node after the fix: %v; want a connection", script, err)
		}
		if err := connect(t.Context(), stranger, host, address); err == nil {
			t.Errorf("%s: a stranger has connected after the fix, want a refusal", script)
		}
	}
}

func TestTheFixOfAFrontEndComesBeforeARuleThatClosesThePort(t *testing.T) {
	testenv.Need(t, "iptables-nft")
	ufw := func(chain, rule string) string {
		return "iptables-nft -P INPUT DROP; iptables-nft -N ufw-before-input; iptables-nft -N ufw-user-input; iptables-nft -A INPUT -j ufw-before-input; " +
			"iptables-nft -A " + chain + " " + rule + "; iptables-nft -A ufw-before-input -j ufw-user-input"
	}
	zones := func(policy, deny string) string {
		return "nft 'table inet firewalld { chain filter_IN_public_allow { tcp dport 22 accept; }; chain filter_IN_public_deny { " + deny + "; }; " +
			"chain filter_IN_public { jump filter_IN_public_deny; jump filter_IN_public_allow; reject; }; " +
			"chain filter_INPUT { type filter hook input priority 10; " + policy + "; goto filter_IN_public; }; }'"
	}
	const closing, blocking = "tcp dport 7946 reject", "ip saddr 192.0.2.1 drop"
	lan := networktest.NewLAN(t)
	for i, tt := range []struct{ script, fix string }{
		{ufw("ufw-user-input", "-s 192.0.2.1 -j DROP"), "ufw allow 7946/tcp"},
		{ufw("ufw-user-input", "-p tcp --dport 7946 -j DROP"), ufwPrepend("7946/tcp")},
		{ufw("ufw-before-input", "-p tcp --dport 7946 -j DROP"), ""},
		{zones(blocking, blocking), nowAndPermanently("--add-port=7946/tcp")},
		{zones(blocking, closing), nowAndPermanently("--add-rich-rule='rule priority=-32768 port port=7946 protocol=tcp accept'")},
		{zones(closing, blocking), ""},
	} {
		host := lan.ConnectHost(uint32(i))
		runIn(t, host, tt.script)
		must(t, host.Do(func() error {
			filters, err := foreign.ReadInputFilters(t.Context())
			if len(filters) != 1 {
				return errors.Join(err, fmt.Errorf("%s: got %d filters, want one", tt.script, len(filters)))
			}
			got := input{filters[0], &firewalld.Config{DefaultZone: "public"}, []foreign.Connection{{Link: "eth0"}}}.problems([]Port{{"tcp", 7946}})
			if len(got) != 1 || got[0].Fix != tt.fix {
				t.Errorf("%s: got %v, want the fix %q", tt.script, got, tt.fix)
			}
			return err
		}))
	}
}

func connect(ctx context.Context, from, to *netns.Namespace, address string) error {
	var listener net.Listener
	if err := to.Do(func() (err error) {
		listener, err = net.Listen("tcp", address)
		return err
	}); err != nil {
		return err
	}
	return errors.Join(from.Do(func() error {
		conn, err := (&net.Dialer{Timeout: 10 * time.Second}).DialContext(ctx, "tcp", address)
		if err == nil {
			conn.Close()
		}
		return err
	}), listener.Close())
}

func TestTheAddressOfTheNodeSelectsTheLink(t *testing.T) {
	testenv.Need(t, "ip")
	host := networktest.NewLAN(t).ConnectHost(1)
	runIn(t, host, "ip link add eth1 up type veth; ip address add 172.17.0.1/16 dev eth1; "+
		"nft 'table inet filter { chain input { type filter hook input priority 0; policy drop; iifname eth1 accept; meta nfproto ipv6 accept; }; }'")
	for address, want := range map[string]int{"10.99.0.11": 1, "172.17.0.1": 0, "fd99::11": 0} {
		must(t, host.Do(func() error {
			got, err := Problems(t.Context(), netip.MustParseAddr(address), []Port{{"tcp", 2377}})
			if len(got) != want {
				t.Errorf("%s: %v; want %d problems", address, got, want)
			}
			return err
		}))
	}
}

func TestSettingsOfFirewalldThatBlockContainersAreNamed(t *testing.T) {
	t.Parallel()
	public := func(rules ...string) map[string]firewalld.Zone {
		return map[string]firewalld.Zone{"public": {Target: "default", RichRules: rules}}
	}
	rejecting := func(from, to string) map[string]firewalld.Policy {
		return map[string]firewalld.Policy{"own": {Ingress: []string{from}, Egress: []string{to}, Zone: firewalld.Zone{Target: "REJECT"}}}
	}
	for name, tt := range map[string]struct {
		config firewalld.Config
		// want contains a part of each problem, followed by its fix.
		want []string
	}{
		"a rule that drops a client":           {config: firewalld.Config{Zones: public(`rule family="ipv4" source address="192.0.2.1" drop`)}},
		"a policy that rejects between others": {config: firewalld.Config{Zones: public(), Policies: rejecting("public", "dmz")}},
		"a policy that rejects everything": {firewalld.Config{Zones: public(), Policies: rejecting("ANY", "ANY")},
			[]string{"the policy own of firewalld refuses all their packets"}},
		"strict":                    {firewalld.Config{Zones: public(), Rules: foreign.Firewalld{IsStrict: true}}, []string{"StrictForwardPorts=no"}},
		"a reload that keeps links": {firewalld.Config{Zones: public(), RestoresLinks: true}, []string{"FlushAllOnReload=no firewall-cmd --reload"}},
		"a chosen zone without a way out": {firewalld.Config{Zones: map[string]firewalld.Zone{"dmz": {Target: "default", Interfaces: []string{"skep0"}}}},
			[]string{"--add-ingress-zone=dmz"}},
	} {
		tt.config.DefaultZone, tt.config.Zones["trusted"] = "public", firewalld.Zone{Target: "ACCEPT"}
		got := firewalldProblems(&tt.config)
		if !slices.EqualFunc(got, tt.want, func(p Problem, want string) bool { return strings.Contains(p.Text+" "+p.Fix, want) }) {
			t.Errorf("%s: got %v; want %q", name, got, tt.want)
		}
	}
}
