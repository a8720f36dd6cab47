package network

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/internal/testenv"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// twoUplinks is a host with strict rp_filter, whose default routes lead to the machine outside on eth0. Its link eth1 has the addresses
// 10.98.1.1 and fd98:1::1, the floating addresses 10.98.1.100 and fd98:1::100, and a small MTU. Only the gateway on eth1 reaches the
// machine far, and only the host's table 100 leads there. The host notices the changes of other programs only by their events.
//
// The container c1 has the published ports 8080, 81 and 5353/udp, and the host port 9090. A process of the host listens on port 80.
type twoUplinks struct {
	*host
	swarm        *networktest.Swarm
	c1           testContainer
	outside, far testContainer
}

// sourceRules make the host answer through eth1 at the addresses of that link.
const sourceRules = "ip rule add from 10.98.1.0/24 lookup 100; ip -6 rule add from fd98:1::/64 lookup 100"

func newTwoUplinks(t *testing.T) *twoUplinks {
	t.Helper()
	testenv.Need(t, "ip")
	w := newWire(t)
	w.withoutChecks = true
	u := &twoUplinks{host: w.host(1), swarm: networktest.NewSwarm("10.99.0.11")}
	u.outside, u.far = testContainer{kernel: w.Outside, name: "outside"}, testContainer{kernel: networktest.NewNamespace(t), name: "far"}
	gateway := networktest.NewNamespace(t)
	connect := func(from *netns.Namespace, name string, to *netns.Namespace, mtu int) {
		veth := netlink.NewVeth(netlink.NewLinkAttrs())
		veth.Name, veth.MTU, veth.PeerName, veth.PeerNamespace = name, mtu, "eth0", to.FD()
		must(t, from.LinkAdd(veth))
	}
	connect(u.kernel, "eth1", gateway, 1400)
	connect(gateway, "eth1", u.far.kernel, 1500)
	const up = "up() { echo 0 >/proc/sys/net/ipv6/conf/$1/accept_dad; ip link set $1 up; ip address add $2/24 dev $1; ip address add $3/64 dev $1 nodad; }; "
	outputIn(t, gateway, up+`up eth0 10.98.1.2 fd98:1::2; up eth1 198.51.100.2 2001:db8:1::2
		echo 1 >/proc/sys/net/ipv4/ip_forward; echo 1 >/proc/sys/net/ipv6/conf/all/forwarding`)
	outputIn(t, u.far.kernel, up+"up eth0 198.51.100.1 2001:db8:1::1; ip route add default via 198.51.100.2; ip route add default via 2001:db8:1::2")
	u.shell(up + `up eth1 10.98.1.1 fd98:1::1; ip route add default via fd99::200; echo 1 >/proc/sys/net/ipv4/conf/all/rp_filter
		ip route add default via 10.98.1.2 table 100; ip route add default via fd98:1::2 table 100`)
	serve(t, u.kernel, "host")
	serve(t, u.outside.kernel, "outside")
	serve(t, u.far.kernel, "far")

	keepFloating(u.host)
	u.swarm.Floating = map[string][]uint32{"10.98.1.100": {1}, "fd98:1::100": {1}}
	web := u.swarm.Network("web", "10.0.1.0/24")
	web.Ipv6 = true
	api := u.swarm.Service("api", web, "")
	networktest.Publish(api, networktest.TCP, 8080, 80)
	networktest.Publish(api, networktest.TCP, 81, 81)
	networktest.Publish(api, networktest.UDP, 5353, 53)
	task := u.swarm.Task(1, api, web, "10.0.1.11")
	task.HostPorts = []*modelv1.PublishedPort{{Published: 9090, Target: 80}}
	networktest.Forward(task, "10.98.1.100", "fd98:1::100")
	u.set(u.swarm, 1)
	u.c1 = u.attach("c1", task)
	serveUDP(t, u.c1)
	return u
}

// outputIn runs a shell script in a namespace, and returns its output.
func outputIn(t testing.TB, k *netns.Namespace, script string) string {
	t.Helper()
	var out []byte
	err := k.Do(func() (err error) {
		out, err = exec.CommandContext(t.Context(), "sh", "-ec", script).CombinedOutput()
		return err
	})
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return string(out)
}

// rules returns the host's routing rules for both families.
func (u *twoUplinks) rules() string { return outputIn(u.t, u.kernel, "ip rule; ip -6 rule") }

// settle waits until the daemon has followed the events.
func (u *twoUplinks) settle() {
	u.t.Helper()
	networktest.Eventually(u.t, func() error {
		differs := make(chan bool, 1)
		u.manager.checks <- func() { differs <- u.manager.router.RoutingDiffers(u.t.Context()) }
		if <-differs {
			return errors.New("the routing of the host differs from the plan")
		}
		return nil
	})
}

// expectFarAnswers waits until the machine far reaches the published port at both addresses of eth1.
func (u *twoUplinks) expectFarAnswers(t *testing.T) {
	t.Helper()
	expectSoon(t, u.far.kernel, "10.98.1.1:8080", "c1 saw 198.51.100.1")
	expectSoon(t, u.far.kernel, "[fd98:1::1]:8080", "c1 saw 2001:db8:1::1")
}

// expectNoConnection checks that a connection is refused or gets no answer.
func expectNoConnection(t *testing.T, from testContainer, address string) {
	t.Helper()
	must(t, from.kernel.Do(func() error {
		if c, err := net.DialTimeout("tcp", address, 200*time.Millisecond); err == nil {
			t.Errorf("%s has connected to %s; want no connection", from.name, address)
			return c.Close()
		}
		return nil
	}))
}

func TestPublishedPortsAnswerThroughTheUplinkOfTheirAddress(t *testing.T) {
	u := newTwoUplinks(t)
	expectNoConnection(t, u.far, "10.98.1.1:8080")
	u.shell(sourceRules)
	u.expectFarAnswers(t)
	u.awaitFloating(2)
	for address, client := range map[string]string{
		"10.98.1.1": "198.51.100.1", "10.98.1.100": "198.51.100.1", "fd98:1::1": "2001:db8:1::1", "fd98:1::100": "2001:db8:1::1",
	} {
		expect(t, u.far, net.JoinHostPort(address, "8080"), "c1 saw "+client)
		expect(t, u.far, net.JoinHostPort(address, "9090"), "c1 saw "+client)
		answersSoon(t, udpClientIn(t, u.far.kernel, net.JoinHostPort(address, "5353")), "c1")
		expectSoon(t, u.kernel, net.JoinHostPort(address, "8080"), "c1 saw ")
		expectSoon(t, u.c1.kernel, net.JoinHostPort(address, "8080"), "c1 saw ")
	}
	t.Run("with packets that are too large for it", func(t *testing.T) {
		dial(t, u.far, "10.98.1.1:81", u.c1).exchange(t, 200_000)
		dial(t, u.far, "[fd98:1::1]:81", u.c1).exchange(t, 200_000)
	})
	t.Run("and the first uplink stays as it was", func(t *testing.T) {
		expect(t, u.outside, "10.99.0.11:8080", "c1 saw 10.99.0.200")
		expect(t, u.outside, "[fd99::11]:8080", "c1 saw fd99::200")
		expect(t, u.c1, networktest.Outside, "outside saw 10.99.0.11")
	})
	t.Run("at an address that comes after its rule", func(t *testing.T) {
		u.shell("ip address add 10.98.1.7/24 dev eth1")
		expectSoon(t, u.far.kernel, "10.98.1.7:8080", "c1 saw 198.51.100.1")
	})
	t.Run("but other ports stay closed", func(t *testing.T) {
		expectRefused(t, u.far, "10.98.1.100:80", syscall.ECONNREFUSED)
		expectRefused(t, u.far, "10.98.1.1:8081", syscall.ECONNREFUSED)
	})
	t.Run("and so does a port that a forward rule selects by the router's address", func(t *testing.T) {
		u.shell(`nft 'table inet operator { chain forward { type filter hook forward priority raw;
			ip daddr 169.254.77.2 tcp dport 8080 drop; ip6 saddr fd79:3125:81da::a9fe:4d02 tcp sport 8080 drop; }; }'`)
		expectNoConnection(t, u.far, "10.98.1.1:8080")
		expectNoConnection(t, u.far, "[fd98:1::1]:8080")
		expect(t, u.far, "10.98.1.1:9090", "c1 saw 198.51.100.1")
		u.shell("nft delete table inet operator")
	})
	t.Run("and a stand-in is no way to a port, even without the host's rules", func(t *testing.T) {
		u.stop()
		u.shell("nft flush ruleset")
		outputIn(t, u.outside.kernel, "ip route add 169.254.77.0/24 via 10.99.0.11; ip route add fd79:3125:81da::/96 via fd99::11")
		expect(t, u.outside, "169.254.77.2:8080", "c1 saw 10.99.0.200")
		expectNoConnection(t, u.outside, "169.254.77.64:8080")
		expectNoConnection(t, u.outside, "[fd79:3125:81da::a9fe:4d40]:8080")
	})
}

func TestTheHostAndItsContainersReachEachOtherBesideARuleForTheFirstAddress(t *testing.T) {
	u := newTwoUplinks(t)
	u.shell(`ip route add default via 10.99.0.200 table 101; ip rule add from 10.99.0.11 lookup 101
		ip route add default via fd99::200 table 101; ip -6 rule add from fd99::11 lookup 101`)
	u.settle()
	for _, address := range []string{"10.99.0.11", "fd99::11"} {
		expectSoon(t, u.c1.kernel, net.JoinHostPort(address, "80"), "host saw ")
		for _, from := range []testContainer{{kernel: u.kernel}, u.c1, u.outside} {
			expectSoon(t, from.kernel, net.JoinHostPort(address, "8080"), "c1 saw ")
		}
	}
}

// vpnRules contains the routing rules of VPNs with a default route, which is that of table 100 here. $ip stands for both families.
var vpnRules = map[string]string{
	"Tailscale": `$ip rule add priority 5210 fwmark 0x80000/0xff0000 lookup main; $ip rule add priority 5230 fwmark 0x80000/0xff0000 lookup default
		$ip rule add priority 5250 fwmark 0x80000/0xff0000 unreachable; $ip rule add priority 5270 lookup 100; $ip route add throw $lan table 100`,
	"wg-quick": `$ip rule add not fwmark 51820 lookup 100; $ip rule add lookup main suppress_prefixlength 0
		echo 1 >/proc/sys/net/ipv4/conf/all/src_valid_mark
		nft 'table inet wg { chain premangle { type filter hook prerouting priority mangle; meta l4proto udp meta mark set ct mark; }; }'`,
}

func TestContainersUseAVPNAsTheirHostDoes(t *testing.T) {
	for name, rules := range vpnRules {
		t.Run(name, func(t *testing.T) {
			u := newTwoUplinks(t)
			u.shell(fmt.Sprintf("ip='ip -4' lan=10.99.0.0/24; %s; ip='ip -6' lan=fd99::/64; %[1]s", rules))
			u.settle()
			expectSoon(t, u.c1.kernel, "198.51.100.1:80", "far saw 10.98.1.1")
			expectSoon(t, u.c1.kernel, "[2001:db8:1::1]:80", "far saw fd98:1::1")
			dial(t, u.c1, "198.51.100.1:82", u.far).exchange(t, 200_000)
			u.expectFarAnswers(t)
			answersSoon(t, udpClientIn(t, u.far.kernel, "10.98.1.1:5353"), "c1")
			expect(t, u.outside, "10.99.0.11:8080", "c1 saw 10.99.0.200")
			expect(t, u.outside, "[fd99::11]:9090", "c1 saw fd99::200")
			expectSoon(t, u.kernel, "127.0.0.1:8080", "c1 saw ")

			// A client behind the first uplink gets answers only after the usual rule that keeps SSH reachable.
			outputIn(t, u.outside.kernel, "ip address add 192.0.2.1/32 dev lo; ip route add 10.99.0.11/32 dev eth0 src 192.0.2.1")
			expectNoConnection(t, u.outside, "10.99.0.11:80")
			expectNoConnection(t, u.outside, "10.99.0.11:8080")
			u.shell("ip rule add from 10.99.0.11 lookup main")
			expectSoon(t, u.outside.kernel, "10.99.0.11:8080", "c1 saw 192.0.2.1")
			expect(t, u.c1, "198.51.100.1", "far saw 10.98.1.1")
			u.settle()
			u.stop()
			if faults := faultsFrom(t, u.manager, "", ""); faults != "" {
				t.Errorf("the check blames the host: %s", faults)
			}
		})
	}
}

func TestTheDaemonRestoresItsRoutesAndRulesWithoutARegularCheck(t *testing.T) {
	u := newTwoUplinks(t)
	without := u.rules()
	u.shell(sourceRules + "; ip rule add priority 32000 to 169.254.0.0/16 prohibit; ip -6 rule add priority 32000 to fd79::/16 prohibit")
	u.expectFarAnswers(t)
	for _, damage := range []string{
		"ip rule flush protocol kernel table 100; ip -6 rule flush protocol kernel table 100",
		"ip route flush table local type unicast",
		"ip -6 route flush table local type unicast",
		"ip address flush dev skep0",
	} {
		t.Log(damage)
		const show = "ip rule; ip -6 rule; ip route show table local type unicast; ip -6 route show table local type unicast"
		before := outputIn(t, u.kernel, show)
		u.shell(damage)
		networktest.Eventually(t, func() error {
			if now := outputIn(t, u.kernel, show); now != before {
				return fmt.Errorf("the host has\n%s\nwant\n%s", now, before)
			}
			return nil
		})
		u.expectFarAnswers(t)
	}
	u.shell(strings.ReplaceAll(sourceRules, " add ", " del ") + "; ip rule del priority 32000; ip -6 rule del priority 32000")
	networktest.Eventually(t, func() error {
		if now := u.rules(); now != without {
			return fmt.Errorf("after the end of the operator's rules, the host has\n%s", now)
		}
		return nil
	})
}

func TestACopyHasTheSelectorsAndTheActionOfItsRuleAndFollowsIt(t *testing.T) {
	u := newTwoUplinks(t)
	u.stop()
	copied := []string{
		"to 192.0.2.0/24 prohibit", "fwmark 0x1/0xf lookup 70000", "ipproto tcp sport 80-90 lookup 100", "lookup main suppress_prefixlength 0", "goto 32766",
	}
	for _, rule := range append([]string{"iif eth0 lookup 1"}, copied...) {
		u.shell("ip rule add priority 100 from 10.98.1.1 " + rule)
	}
	u.shell("ip rule add priority 200 from 10.98.1.1 iif lo lookup 100; ip rule add priority 300 not from 10.98.1.1 lookup 2")
	copies := func() (rests []string) {
		for _, m := range regexp.MustCompile(`from 169\.254\.77\.\d+ (.*?) *proto kernel`).FindAllStringSubmatch(outputIn(t, u.kernel, "ip -details rule"), -1) {
			rests = append(rests, strings.Replace(m[1], "ipproto 6", "ipproto tcp", 1))
		}
		return rests
	}
	u.applyHere()
	if got, want := copies(), append(copied, "lookup 100"); !slices.Equal(got, want) {
		t.Errorf("the copies are %q; want %q", got, want)
	}
	if u.manager.router.RoutingDiffers(t.Context()) {
		t.Errorf("the copies differ from the plan after an update:\n%s", u.rules())
	}
	u.shell("ip rule del priority 200; ip rule add priority 200 from 10.98.1.1 lookup 100")
	u.applyHere()
	if u.shell("ip rule del priority 200"); strings.Contains(u.rules(), "200:\tfrom 10.98.1.1") {
		t.Errorf("the operator has deleted a copy instead of the rule:\n%s", u.rules())
	}
}

func TestTheCopiesEndWithTheRouterOrThePackage(t *testing.T) {
	script, err := os.ReadFile("../../packaging/deb/prerm")
	must(t, err)
	u := newTwoUplinks(t)
	u.stop()
	u.shell(sourceRules)
	want := u.rules()
	for name, remove := range map[string]func(){
		"the router": func() { must(t, u.manager.router.Remove(t.Context())) },
		"the package": func() {
			u.shell(strings.ReplaceAll(regexp.MustCompile(`(?ms)^forwarding=.*?^fi$`).FindString(string(script)), "/run/skep", u.runDir))
		},
	} {
		if u.applyHere(); strings.Count(u.rules(), "\n") != strings.Count(want, "\n")+2 {
			t.Fatalf("the host has\n%s\nwant two copies", u.rules())
		}
		if remove(); u.rules() != want {
			t.Errorf("after the removal of %s, the host has\n%s\nwant\n%s", name, u.rules(), want)
		}
	}
}

func TestACheckFindsTheRoutesAndRulesOfTheHostThatCutOffContainers(t *testing.T) {
	u := newTwoUplinks(t)
	u.stop()
	nft := func(hook, rules string) string {
		return fmt.Sprintf("nft 'table inet operator { chain c { type filter hook %s priority filter; %s; }; }'", hook, rules)
	}
	const (
		loose, strict = "echo 0 >/proc/sys/net/ipv4/conf/all/rp_filter; ", "; echo 1 >/proc/sys/net/ipv4/conf/all/rp_filter"
		deleteTable   = "nft delete table inet operator"
		deleteRule    = "ip rule del priority 10"
		inverted      = "ip rule add priority 10 not from 10.98.1.0/24 lookup main; ip rule add priority 11 lookup 100"
	)
	for _, test := range []struct {
		name, on, off string
		// fault and unchecked are parts of the response. Empty: it has none.
		fault, unchecked string
	}{
		{name: "no rule", on: "true", off: "true"},
		{name: "source rules", on: sourceRules, off: strings.ReplaceAll(sourceRules, " add ", " del ")},
		{name: "no default route", on: "ip route del default", off: "ip route add default via 10.99.0.200"},
		{name: "two default routes", on: "ip route replace default nexthop via 10.99.0.200 nexthop via 10.98.1.2", off: "ip route replace default via 10.99.0.200"},
		{name: "input is denied", on: nft("input", "policy drop; iifname lo accept; ct state established,related accept"), off: deleteTable, fault: "admit nobody to 8080/tcp"},
		{name: "only the published port is admitted", on: nft("output", "ip daddr 169.254.0.0/16 tcp dport != 8080 reject with tcp reset"), off: deleteTable},
		{
			name: "link-local destinations are refused", on: nft("output", "ip daddr 169.254.0.0/16 meta l4proto tcp reject with tcp reset"), off: deleteTable,
			fault: "processes of this host cannot connect to published ports at 127.0.0.1 (connection refused)",
		},
		{
			name: "private IPv6 sources are dropped", on: nft("input", "ip6 saddr fd79::/16 drop"), off: deleteTable,
			fault: "processes of this host cannot connect to published ports at ::1 (no answer)",
		},
		{
			name: "forwarded packets have no route", on: "ip rule add priority 10 iif skep0 prohibit", off: deleteRule,
			fault: "containers cannot reach addresses such as 203.0.113.200, which this host reaches through 10.99.0.200 on eth0",
		},
		{
			name: "answers to one network have no route", on: "ip -6 rule add priority 10 iif skep0 to fd98:1::/64 unreachable", off: "ip -6 rule del priority 10",
			fault: "do not answer clients such as fd98:1::2: the host's routing rules give the answers no route",
		},
		{
			name: "a rule without a copy", on: loose + inverted, off: deleteRule + "; ip rule del priority 11" + strict,
			fault: "published ports at 10.98.1.1 do not answer clients such as 203.0.113.200: the answers leave through 10.99.0.200 on eth0, and not through 10.98.1.2 on eth1",
		},
		{
			name: "containers have another uplink, with rp_filter", on: "ip rule add priority 10 from 169.254.77.2 lookup 100", off: deleteRule,
			fault: "published ports at 10.99.0.11 do not answer clients such as 203.0.113.200: the host drops their packets",
		},
		{
			name: "containers have another uplink", on: loose + "ip rule add priority 10 from 169.254.77.2 lookup 100", off: deleteRule + strict,
			unchecked: "they leave through 10.98.1.2 on eth1, and the host's own through 10.99.0.200 on eth0",
		},
		{name: "marks select a table", on: "ip rule add priority 10 fwmark 1 lookup 100", off: deleteRule, unchecked: "select packets by their mark"},
	} {
		u.shell(test.on)
		u.applyHere()
		got := checkHere(t, u.manager, "", "")
		contains := func(texts []string, want string) bool {
			return strings.Contains(strings.Join(texts, "\n"), want) && (want != "" || len(texts) == 0)
		}
		if !contains(got.GetFaults(), test.fault) || test.fault == "" && !contains(got.GetUnchecked(), test.unchecked) {
			t.Errorf("%s: faults %q, not checked %q; want %q and %q", test.name, got.GetFaults(), got.GetUnchecked(), test.fault, test.unchecked)
		}
		u.shell(test.off)
	}

	u.shell("ip rule add iif skep0 to 192.0.2.0/24 prohibit")
	u.applyHere()
	if got, want := faultsFrom(t, u.manager, "api", "192.0.2.7"), "containers cannot reach addresses such as 192.0.2.7"; !strings.Contains(got, want) {
		t.Errorf("the check of a connection finds %q; want %q", got, want)
	}
}

func TestACheckOfAWorkingHostDoesNotConnectToAService(t *testing.T) {
	u := newTwoUplinks(t)
	u.stop()
	outputIn(t, u.c1.kernel, "nft 'table inet counted { chain input { type filter hook input priority filter; meta l4proto tcp counter; }; }'")
	before := fmt.Sprint(u.manager.Stats().Router.Refused)
	if faults := faultsFrom(t, u.manager, "", ""); faults != "" {
		t.Errorf("the check finds %s", faults)
	}
	if got := outputIn(t, u.c1.kernel, "nft list table inet counted"); !strings.Contains(got, "counter packets 0 ") {
		t.Errorf("the container has received packets:\n%s", got)
	}
	if after := fmt.Sprint(u.manager.Stats().Router.Refused); after != before {
		t.Errorf("the refusals in the metrics have changed from %s to %s", before, after)
	}
}
