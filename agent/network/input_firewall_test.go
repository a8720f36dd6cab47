package network

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/internal/testenv"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The ports of a guardedHost, for TCP and UDP.
const (
	swarmPort, hostModePort, limitedPort = 8080, 8081, 8082
)

// A guardedHost is a node with published ports, beside a machine whose process listens on the same ports. That machine is the oracle: with
// the same firewall, both must give each client the same verdict. The floating addresses end in 100 and 101, and the node holds the first.
// The oracle has the addresses 50, 150 and 151 in their place.
type guardedHost struct {
	*host
	swarm   *networktest.Swarm
	oracle  *netns.Namespace
	clients [2]*netns.Namespace // with the addresses 200 and 201
	// dirs has a directory for the files of a firewall on the node and on the oracle.
	dirs      [2]string
	container testContainer
}

// newGuardedHost runs the scripts on the node before it gets its first state.
func newGuardedHost(t testing.TB, w *wire, scripts ...string) *guardedHost {
	t.Helper()
	g := &guardedHost{host: w.host(1), swarm: networktest.NewSwarm("10.99.0.11"), oracle: w.Connect(50), dirs: [2]string{t.TempDir(), t.TempDir()}}
	g.clients = [2]*netns.Namespace{w.Outside, w.Connect(201)}
	both := func(number uint32, from ...string) []*modelv1.PublishedPort {
		return []*modelv1.PublishedPort{{Published: number, Target: 7, From: from}, {Published: number, Target: 7, From: from, Protocol: networktest.UDP}}
	}
	web := g.swarm.Network("web", "10.0.1.0/24")
	svc := g.swarm.Service("echo", web, "")
	svc.Ports, svc.LimitedPorts = both(swarmPort), both(limitedPort, "10.99.0.0/24", "fd99::/64")
	task := g.swarm.Task(1, svc, web, "10.0.1.11")
	task.HostPorts = both(hostModePort)
	g.swarm.Floating = map[string][]uint32{"10.99.0.100": {}, "fd99::100": {}, "10.99.0.101": {}, "fd99::101": {}}
	networktest.Forward(task, slices.Collect(maps.Keys(g.swarm.Floating))...)
	for _, script := range scripts {
		shell(t, g.kernel, script)
	}
	g.set(g.swarm, 1)
	g.container = g.attach("echo", task)
	serveEcho(t, g.container.kernel, ":7")

	const add = "for n in %s; do ip address add 10.99.0.$n/24 dev eth0; ip address add fd99::$n/64 dev eth0 nodad preferred_lft 0; done"
	shell(t, g.kernel, fmt.Sprintf(add, "100"))
	shell(t, g.oracle, fmt.Sprintf(add, "150 151"))
	for _, client := range g.clients {
		shell(t, client, "ip route add 10.99.0.101 via 10.99.0.11; ip route add fd99::101 via fd99::11")
	}
	for _, last := range []int{50, 150, 151} {
		for _, address := range addressesWith(last) {
			for _, port := range []uint16{swarmPort, hostModePort, limitedPort} {
				serveEcho(t, g.oracle, netip.AddrPortFrom(address, port).String())
			}
		}
	}
	g.onBoth(t, "cd /proc/sys/net; echo 1 >ipv4/conf/all/rp_filter; echo 0 >ipv4/icmp_ratemask; echo >ipv6/icmp/ratemask")
	g.expectOpen(t, allProbes(), len(allProbes()))
	return g
}

func addressesWith(last int) [2]netip.Addr {
	return [2]netip.Addr{netip.MustParseAddr(fmt.Sprint("10.99.0.", last)), netip.MustParseAddr(fmt.Sprint("fd99::", last))}
}

func shell(t testing.TB, in *netns.Namespace, script string) {
	t.Helper()
	must(t, runScript(t.Context(), in, script))
}

func runScript(ctx context.Context, in *netns.Namespace, script string) error {
	return in.Do(func() error {
		if out, err := exec.CommandContext(ctx, "sh", "-ec", script).CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", script, err, out)
		}
		return nil
	})
}

// onBoth runs a script on the node and on the oracle. $held is the end of the first floating address there.
func (g *guardedHost) onBoth(t testing.TB, script string) {
	t.Helper()
	var errs [2]error
	var running sync.WaitGroup
	for i, in := range []*netns.Namespace{g.kernel, g.oracle} {
		running.Go(func() {
			errs[i] = runScript(t.Context(), in, fmt.Sprintf("held=%d dir=%s\n%s", 100+50*i, g.dirs[i], script))
		})
	}
	running.Wait()
	must(t, errors.Join(errs[:]...))
}

// serveEcho answers each datagram, and each write to a connection, with the address of the client.
func serveEcho(t testing.TB, in *netns.Namespace, address string) {
	t.Helper()
	var l net.Listener
	var packets net.PacketConn
	must(t, in.Do(func() (err error) {
		if l, err = new(net.ListenConfig).Listen(t.Context(), "tcp", address); err == nil {
			packets, err = new(net.ListenConfig).ListenPacket(t.Context(), "udp", address)
		}
		return err
	}))
	var serving sync.WaitGroup
	t.Cleanup(func() { l.Close(); packets.Close(); serving.Wait() })
	hostOf := func(a net.Addr) []byte { return []byte(netip.MustParseAddrPort(a.String()).Addr().Unmap().String()) }
	serving.Go(func() {
		for buffer := make([]byte, 9000); ; {
			_, from, err := packets.ReadFrom(buffer)
			if err != nil {
				return
			}
			_, _ = packets.WriteTo(hostOf(from), from)
		}
	})
	serving.Go(func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			stop := context.AfterFunc(t.Context(), func() { c.Close() })
			serving.Go(func() {
				defer stop()
				defer c.Close()
				for _, err := io.ReadFull(c, make([]byte, 1)); err == nil; _, err = io.ReadFull(c, make([]byte, 1)) {
					_, _ = c.Write(hostOf(c.RemoteAddr()))
				}
			})
		}
	})
}

// A probe is a connection of a client to the address of the node that ends in last.
type probe struct {
	client, family, last int
	protocol             string
	port                 uint16
}

// allProbes returns 64 probes.
func allProbes() (all []probe) {
	for _, to := range [][2]int{{11, swarmPort}, {100, swarmPort}, {101, swarmPort}, {11, hostModePort}, {100, hostModePort}, {101, hostModePort}, {11, limitedPort}, {100, limitedPort}} {
		for i := range 8 {
			all = append(all, probe{client: i % 2, family: i / 2 % 2, last: to[0], protocol: []string{"tcp", "udp"}[i/4], port: uint16(to[1])})
		}
	}
	return all
}

// probeTimeout is shorter than the second after which TCP repeats a lost SYN.
const probeTimeout = 800 * time.Millisecond

// lastClientPort keeps each probe from the flow of an earlier one.
var lastClientPort atomic.Int32

func (g *guardedHost) dial(p probe, atOracle bool) (c net.Conn, err error) {
	last := p.last
	if atOracle {
		last = map[int]int{11: 50, 100: 150, 101: 151}[last]
	}
	port := 10_000 + int(lastClientPort.Add(1))%20_000
	d := net.Dialer{Timeout: probeTimeout, LocalAddr: map[string]net.Addr{"tcp": &net.TCPAddr{Port: port}, "udp": &net.UDPAddr{Port: port}}[p.protocol]}
	err = g.clients[p.client].Do(func() error {
		c, err = d.Dial(p.protocol, netip.AddrPortFrom(addressesWith(last)[p.family], p.port).String())
		return err
	})
	return c, err
}

// verdictOn sends some bytes. It returns "open" if the server has seen the address of the client, "dropped" or "rejected".
func verdictOn(c net.Conn, size int) string {
	answer := make([]byte, 100)
	_ = c.SetDeadline(time.Now().Add(probeTimeout))
	n, err := c.Write(make([]byte, size))
	if err == nil {
		n, err = c.Read(answer)
	}
	if err != nil {
		return verdictOf(err)
	}
	if seen := string(answer[:n]); seen != netip.MustParseAddrPort(c.LocalAddr().String()).Addr().String() {
		return "open as " + seen
	}
	return "open"
}

func verdictOf(err error) string {
	if os.IsTimeout(err) {
		return "dropped"
	}
	return "rejected"
}

func (g *guardedHost) verdict(p probe, atOracle bool) string {
	c, err := g.dial(p, atOracle)
	if err != nil {
		return verdictOf(err)
	}
	defer c.Close()
	return verdictOn(c, 1)
}

// expectOpen waits until the node gives the verdicts of the oracle, and a number of them is "open".
func (g *guardedHost) expectOpen(t testing.TB, probes []probe, want int) {
	t.Helper()
	networktest.Eventually(t, func() (err error) {
		verdicts := make([][2]string, len(probes))
		var probing sync.WaitGroup
		for i, p := range probes {
			probing.Go(func() { verdicts[i][0] = g.verdict(p, false) })
			probing.Go(func() { verdicts[i][1] = g.verdict(p, true) })
		}
		probing.Wait()
		open := 0
		for i, v := range verdicts {
			isUnanswered := probes[i].last == 101 && v == [2]string{"dropped", "rejected"} // a host sends no ICMP error from an address that it lacks
			if v[0] != v[1] && !isUnanswered {
				err = errors.Join(err, fmt.Errorf("%+v: the published port is %s, and that of a process %s", probes[i], v[0], v[1]))
			}
			if v[0] == "open" {
				open++
			}
		}
		if open != want {
			err = errors.Join(err, fmt.Errorf("%d of %d probes are open; want %d", open, len(probes), want))
		}
		return err
	})
}

// A firewallCase has the same input rules for each firewall. The default of the input and the output chain is to drop.
type firewallCase struct {
	name               string
	nft, iptables, ufw string
	// open is the number of admitted probes, in eighths of all.
	open int
}

// In these rules, $a is the first client and $b the second one. Those of iptables run for each family and protocol.
var firewallCases = []firewallCase{
	{name: "default deny"},
	{"allow the port", "th dport 8080-8082 accept", "$ipt -A INPUT $ports -j ACCEPT", "ufw allow 8080:8082/$p", 8},
	{"allow one source", "ip saddr $a4 accept; ip6 saddr $a6 accept", "$ipt -A INPUT -s $a $ports -j ACCEPT", "ufw allow from $a4; ufw allow from $a6", 4},
	{"deny the port", "th dport 8080-8082 reject; accept", "$ipt -A INPUT $ports -j REJECT; $ipt -A INPUT -p $p -j ACCEPT", "ufw prepend reject 8080:8082/$p; ufw allow from any", 0},
	{"ban one source", "ip saddr { $b4, 192.0.2.1 } reject; ip6 saddr $b6 reject; accept", "$ipt -A INPUT -s $b -p $p -j REJECT; $ipt -A INPUT $ports -j ACCEPT",
		"ufw prepend reject from $b4; ufw prepend reject from $b6; ufw allow from any", 4},
	{"allow the link", "iifname eth0 accept", "$ipt -A INPUT -i eth0 -j ACCEPT", "ufw allow in on eth0", 8},
	{"allow another link", "iifname != eth0 accept", "$ipt -A INPUT ! -i eth0 -j ACCEPT", "ufw allow in on skep0", 0},
	{"allow one destination", "ip daddr 10.99.0.$held accept; ip6 daddr fd99::$held accept", "$ipt -A INPUT -d $net$held -j ACCEPT", "ufw allow to 10.99.0.$held; ufw allow to fd99::$held", 3},
	{"allow translated connections, as firewalld does", "ct status dnat accept", "$ipt -A INPUT -m conntrack --ctstate DNAT -j ACCEPT", "", 0},
}

const clientVariables = "a4=10.99.0.200 a6=fd99::200 b4=10.99.0.201 b6=fd99::201\n"

// nftFirewall returns the script for a table with input rules and other chains.
func nftFirewall(input, chains string) string {
	const usual = "ct state established,related accept; meta l4proto icmpv6 accept"
	return clientVariables + fmt.Sprintf(`nft -f - <<END
add table inet filter
delete table inet filter
table inet filter {
	chain input { type filter hook input priority 0; policy drop; iif lo accept; %[1]s; ct state invalid drop
		%[2]s
	}
	chain output { type filter hook output priority 0; policy drop; oif lo accept; %[1]s; }
	%[3]s
}
END`, usual, input, chains)
}

func iptablesFirewall(kind string) func(firewallCase) string {
	return func(c firewallCase) string {
		return clientVariables + `for family in "iptables $a4 $b4 10.99.0." "ip6tables $a6 $b6 fd99::"; do
	set -- $family; ipt="$1-` + kind + ` -w 5" a=$2 b=$3 net=$4
	$ipt -F; $ipt -P INPUT DROP; $ipt -P OUTPUT DROP; $ipt -A INPUT -i lo -j ACCEPT; $ipt -A OUTPUT -o lo -j ACCEPT
	for chain in INPUT OUTPUT; do $ipt -A $chain -m conntrack --ctstate ESTABLISHED,RELATED -j ACCEPT; $ipt -A $chain -p 58 -j ACCEPT; done
	for p in tcp udp; do ports="-p $p --dport 8080:8082"; ` + c.iptables + `
	done
done`
	}
}

// ufwFirewall gives ufw files of its own. It accepts forwarded packets, because a stopped daemon does not restore its exception.
func ufwFirewall(c firewallCase) string {
	rules := c.ufw
	if strings.Contains(rules, "$p") {
		rules = "for p in tcp udp; do " + rules + "; done"
	}
	return `export held; unshare -m sh -ec '` + clientVariables + `dir=$0; rm -rf $dir/*; cp -a /etc/ufw /etc/default $dir
mount --bind $dir/ufw /etc/ufw; mount --bind $dir/default /etc/default; mount -t tmpfs none /run
sed -i "/^IPT_SYSCTL/d; /^DEFAULT_OUTPUT_POLICY/s/ACCEPT/DROP/; /^DEFAULT_FORWARD_POLICY/s/DROP/ACCEPT/" /etc/default/ufw; sed -i "s/^LOGLEVEL.*/LOGLEVEL=off/" /etc/ufw/ufw.conf
` + rules + `
for p in iptables ip6tables; do $p -F; $p -X; done; ufw --force enable' $dir`
}

func TestAPublishedPortAdmitsTheClientsThatAProcessWouldGet(t *testing.T) {
	for name, script := range map[string]func(firewallCase) string{
		"nft":             func(c firewallCase) string { return nftFirewall(c.nft, "") },
		"iptables-nft":    iptablesFirewall("nft"),
		"iptables-legacy": iptablesFirewall("legacy"),
		"ufw":             ufwFirewall,
	} {
		t.Run(name, func(t *testing.T) {
			testenv.Need(t, "ip", testenv.Requirement(name))
			g := newGuardedHost(t, newWire(t))
			for i, c := range firewallCases {
				t.Run(c.name, func(t *testing.T) {
					if i == len(firewallCases)/2 {
						g.applied()
						g.stop() // the other cases need no daemon
					}
					g.onBoth(t, script(c))
					probes, want := allProbes(), 8*c.open
					if name == "ufw" { // it drops the packets for an IPv4 address that the host does not have
						probes = slices.DeleteFunc(probes, func(p probe) bool { return p.last == 101 && p.family == 0 })
						want -= map[int]int{8: 8, 4: 4}[c.open]
					}
					g.expectOpen(t, probes, want)
				})
			}
		})
	}
}

// newFilteredHost returns a host whose input rules admit all clients.
func newFilteredHost(t testing.TB) *guardedHost {
	t.Helper()
	testenv.Need(t, "ip")
	g := newGuardedHost(t, newWire(t))
	g.onBoth(t, nftFirewall("", ""))
	g.expectOpen(t, allProbes()[:1], 0)
	g.applied()
	g.onBoth(t, nftFirewall("accept", ""))
	g.expectOpen(t, allProbes(), 64)
	return g
}

// hostFaults returns the result of a network check.
func (g *guardedHost) hostFaults(t *testing.T) string {
	t.Helper()
	out, err := g.manager.Check(t.Context(), &localv1.CheckNetworkRequest{})
	must(t, err)
	return strings.Join(out.GetFaults(), "\n")
}

func TestPublishedPortsBehindInputRules(t *testing.T) {
	g := newFilteredHost(t)
	own := allProbes()[:8]
	expectVerdict := func(t *testing.T, probes []probe, want string) {
		t.Helper()
		for _, p := range probes {
			networktest.Eventually(t, func() error {
				if got := g.verdict(p, false); got != want {
					return fmt.Errorf("%+v: %s; want %s", p, got, want)
				}
				return nil
			})
		}
	}
	t.Run("are no fault while they are open", func(t *testing.T) {
		shell(t, g.kernel, "nft flush chain inet filter output; nft add rule inet filter output accept") // for the probe of the check
		if got := g.hostFaults(t); got != "" {
			t.Errorf("the check finds %q; want nothing", got)
		}
	})
	t.Run("are a fault with the command that opens them", func(t *testing.T) {
		shell(t, g.kernel, "nft insert rule inet filter input udp dport 8081 drop")
		const want = "the input rules of nftables admit nobody to 8081/udp; to admit all clients, run: nft insert rule inet filter input udp dport 8081 accept"
		if got := g.hostFaults(t); got != want {
			t.Errorf("the check finds %q; want %q", got, want)
		}
	})
	t.Run("count each connection once in a rate limit", func(t *testing.T) {
		g.onBoth(t, nftFirewall("tcp dport 8080 limit rate 1/hour burst 3 packets accept; reject", ""))
		var got, want []string
		for range 6 {
			got, want = append(got, g.verdict(own[0], false)), append(want, g.verdict(own[0], true))
		}
		if !slices.Equal(got, want) || got[0] == got[5] {
			t.Errorf("the verdicts are %v; want those of a process, %v, with a refusal at the end", got, want)
		}
	})
	t.Run("still obey a forward rule for the link", func(t *testing.T) {
		g.onBoth(t, nftFirewall("accept", "chain forward { type filter hook forward priority 0; iifname eth0 oifname skep0 tcp dport 8080 reject with tcp reset; iifname eth0 reject; }"))
		expectVerdict(t, own, "rejected")
	})
	t.Run("are closed to a neighbor with a route to the router", func(t *testing.T) {
		g.onBoth(t, nftFirewall("", ""))
		shell(t, g.clients[0], "ip route add 169.254.77.0/24 via 10.99.0.11; ip route add fd79:3125:81da::/64 via fd99::11")
		for _, address := range []string{"169.254.77.2:8080", "[fd79:3125:81da::a9fe:4d02]:8080"} {
			must(t, g.clients[0].Do(func() error {
				if c, err := net.DialTimeout("tcp", address, probeTimeout); err == nil {
					c.Close()
					t.Errorf("%s is open; want no connection", address)
				}
				return nil
			}))
		}
	})
	t.Run("keep the connections that a rule masquerades", func(t *testing.T) {
		g.onBoth(t, nftFirewall("accept", "chain docker { type nat hook postrouting priority 100; oifname skep0 masquerade random; }"))
		dialers := []func() (net.Conn, error){func() (c net.Conn, err error) {
			err = g.container.kernel.Do(func() error { c, err = net.Dial("tcp", "10.99.0.11:8080"); return err })
			return c, err
		}}
		for _, p := range own {
			dialers = append(dialers, func() (net.Conn, error) { return g.dial(p, false) })
		}
		for i, dial := range dialers {
			networktest.Eventually(t, func() error {
				c, err := dial()
				if err != nil {
					return err
				}
				defer c.Close()
				first := verdictOn(c, 1)
				shell(t, g.kernel, "for family in ip ip6; do nft flush set $family skep judged; done")
				if second := verdictOn(c, 1); first != second || !strings.HasPrefix(first, "open as ") {
					return fmt.Errorf("connection %d is %s, and after the next verdict %s; want it open", i, first, second)
				}
				return nil
			})
		}
	})
	t.Run("lose no packet if another program sets all priorities", func(t *testing.T) {
		g.onBoth(t, nftFirewall("accept", "chain late { type filter hook postrouting priority 0; meta priority set 1:1\n}"))
		g.expectOpen(t, allProbes(), 64)
	})
	t.Run("admit the second packet if an output chain refuses lo", func(t *testing.T) {
		g.onBoth(t, nftFirewall("ip saddr $a4 accept", "chain no_loopback { type filter hook output priority -1; oif lo drop; }"))
		for client, want := range []string{"dropped open", "dropped dropped"} {
			networktest.Eventually(t, func() error { // the daemon empties its sets once after the change
				c, err := g.dial(probe{client: client, last: 11, protocol: "udp", port: swarmPort}, false)
				must(t, err)
				defer c.Close()
				if got := verdictOn(c, 1) + " " + verdictOn(c, 1); got != want {
					return fmt.Errorf("two datagrams of client %d are %s; want %s", client, got, want)
				}
				return nil
			})
		}
	})
	t.Run("admit datagrams that need fragments", func(t *testing.T) {
		g.onBoth(t, nftFirewall("accept", ""))
		for family := range 2 {
			networktest.Eventually(t, func() error { // the client also has to learn the MTU of the containers
				c, err := g.dial(probe{family: family, last: 11, protocol: "udp", port: swarmPort}, false)
				must(t, err)
				defer c.Close()
				if got := verdictOn(c, 4000); got != "open" {
					return fmt.Errorf("family %d: %s; want open", family, got)
				}
				return nil
			})
		}
	})
	t.Run("apply to containers, and not to the processes of the host", func(t *testing.T) {
		shell(t, g.kernel, "nft flush chain inet filter input; nft add rule inet filter input ct state established accept; nft flush chain inet filter output; nft add rule inet filter output accept")
		verdict := func(from *netns.Namespace, address string) (verdict string) {
			must(t, from.Do(func() error {
				c, err := net.DialTimeout("tcp", address, probeTimeout)
				if verdict = verdictOf(err); err == nil {
					verdict = "open"
					c.Close()
				}
				return nil
			}))
			return verdict
		}
		if got := verdict(g.kernel, "127.0.0.1:8080") + " " + verdict(g.container.kernel, "10.99.0.11:8080"); got != "open dropped" {
			t.Errorf("the verdicts for the host and its container are %s; want open dropped", got)
		}
		shell(t, g.kernel, "nft add rule inet filter input tcp dport 8080 accept")
		if got := verdict(g.container.kernel, "10.99.0.11:8080") + " " + verdict(g.container.kernel, "10.99.0.101:8080"); got != "open open" {
			t.Errorf("the verdicts for the container at an open port are %s; want open open", got)
		}
	})
	t.Run("work on a link that is newer than the rules", func(t *testing.T) {
		g.onBoth(t, nftFirewall("accept", ""))
		shell(t, g.kernel, `ip link add br0 type bridge; ip link set br0 address $(ip -br link show eth0 | awk '{print $3}'); ip address flush dev eth0
			ip link set eth0 master br0; ip link set br0 up; ip address add 10.99.0.11/24 dev br0; ip address add fd99::11/64 dev br0 nodad`)
		expectVerdict(t, own, "open")
	})
}

func TestABanEndsOpenConnectionsToAPublishedPort(t *testing.T) {
	g := newFilteredHost(t)
	g.stop()
	probes := slices.DeleteFunc(allProbes(), func(p probe) bool { return p.port == limitedPort })
	connections := make([]net.Conn, len(probes))
	for i, p := range probes {
		c, err := g.dial(p, false)
		must(t, err)
		defer c.Close()
		if connections[i] = c; verdictOn(c, 1) != "open" {
			t.Fatalf("%+v is not open", p)
		}
	}
	g.onBoth(t, nftFirewall("accept", "chain bans { type filter hook input priority -1; ip saddr $b4 reject; ip6 saddr $b6 meta l4proto { tcp, udp } reject; }"))
	networktest.Eventually(t, func() (err error) {
		for i, p := range probes {
			switch got := verdictOn(connections[i], 1); {
			case p.client == 0 && got != "open":
				t.Fatalf("%+v: a connection of the other client is %s", p, got)
			case p.client == 1 && got == "open":
				err = fmt.Errorf("%+v: the banned client still gets answers", p)
			}
		}
		return err
	})
}

func TestTheFirstInputRuleEndsAConnectionOfANeighborToTheRouter(t *testing.T) {
	testenv.Need(t, "ip")
	g := newGuardedHost(t, newWire(t))
	shell(t, g.clients[0], "ip route add 169.254.77.0/24 via 10.99.0.11")
	var c net.Conn
	must(t, g.clients[0].Do(func() (err error) { c, err = net.DialTimeout("tcp", "169.254.77.2:8080", probeTimeout); return err }))
	defer c.Close()
	g.onBoth(t, nftFirewall("", ""))
	g.expectOpen(t, allProbes()[:1], 0)
	g.applied()
	if got := verdictOn(c, 1); got != "dropped" {
		t.Errorf("the connection is %s; want dropped", got)
	}
}

// firewalld accepts translated flows before it looks at a ban.
func TestABanStopsAClientWhoseDatagramsGetNoAnswer(t *testing.T) {
	g := newFilteredHost(t)
	g.stop()
	probes := slices.DeleteFunc(allProbes(), func(p probe) bool { return p.protocol != "udp" || p.last == 101 || p.port != swarmPort })
	shell(t, g.container.kernel, "nft 'table inet mute { chain input { type filter hook input priority 0; udp dport 7 drop; }; }'")
	connections := make([]net.Conn, len(probes))
	for i, p := range probes {
		c, err := g.dial(p, false)
		must(t, err)
		defer c.Close()
		connections[i] = c
	}
	// send sends a datagram in each flow, and compares the verdicts with those for the first and the second client.
	send := func(want ...string) error {
		errs := make([]error, len(probes))
		var sending sync.WaitGroup
		for i, p := range probes {
			sending.Go(func() {
				if got := verdictOn(connections[i], 1); got != want[p.client] {
					errs[i] = fmt.Errorf("%+v: %s; want %s", p, got, want[p.client])
				}
			})
		}
		sending.Wait()
		return errors.Join(errs...)
	}
	const endVerdicts = "for family in ip ip6; do nft flush set $family skep judged; done"
	must(t, send("dropped", "dropped"))
	g.onBoth(t, nftFirewall("ct status dnat accept; ip saddr $b4 reject; ip6 saddr $b6 reject; accept", ""))
	networktest.Eventually(t, func() error { return send("dropped", "rejected") })
	shell(t, g.kernel, endVerdicts)
	must(t, send("dropped", "rejected"))
	for i, p := range probes {
		if p.client == 0 {
			continue
		}
		if got := verdictOn(connections[i], 1300); got != "rejected" {
			t.Errorf("%+v: a large datagram is %s; want rejected", p, got)
		}
	}
	shell(t, g.container.kernel, "nft delete table inet mute")
	networktest.Eventually(t, func() error { return send("open", "rejected") })
	g.onBoth(t, nftFirewall("accept", ""))
	networktest.Eventually(t, func() error { return send("open", "open") })
}

func TestPublishedPortsIgnoreInputRulesBelowTheirFeatureLevel(t *testing.T) {
	g := newFilteredHost(t)
	g.onBoth(t, nftFirewall("reject", ""))
	g.swarm.IgnoresInput = true
	g.set(g.swarm, 2)
	g.applied()
	if got := g.verdict(allProbes()[0], false); got != "open" {
		t.Errorf("the port is %s; want open", got)
	}
	shell(t, g.kernel, "! nft list chain ip skep replay && ! tc qdisc show dev lo | grep clsact")
}

func TestAKernelThatCannotReplayKeepsPortsClosedWhileTheHostHasInputRules(t *testing.T) {
	testenv.Need(t, "ip")
	w := newWire(t)
	w.replayFault = func(context.Context) error { return errors.New("no dup") }
	g := newGuardedHost(t, w)
	shell(t, g.kernel, "nft 'table ip other { chain input { type filter hook input priority 0; tcp dport 22 accept; }; }'")
	networktest.Eventually(t, func() error {
		for _, p := range allProbes() {
			if got := g.verdict(p, false); got != "rejected" && (got != "dropped" || p.last != 101) {
				return fmt.Errorf("%+v: %s; want rejected", p, got)
			}
		}
		return nil
	})
	if got := g.hostFaults(t); !strings.HasPrefix(got, "all published ports are closed") {
		t.Errorf("the check finds %q; want that the ports are closed", got)
	}
	shell(t, g.kernel, "nft flush chain ip other input")
	g.expectOpen(t, allProbes(), 64)
}

func TestAHostWithoutInputRulesGetsNoFilters(t *testing.T) {
	testenv.Need(t, "ip")
	g := newGuardedHost(t, newWire(t))
	shell(t, g.kernel, "nft 'table inet filter { chain input { type filter hook input priority 0; }; }'") // as in Debian's nftables.conf
	g.compare()
	g.applied()
	shell(t, g.kernel, "! nft list chain ip skep replay && ! tc qdisc show dev lo | grep clsact")
}

// Of two hooks with one priority, the newer one runs first. Here the hooks of connection tracking are newer than Skep's.
func TestPublishedPortsWorkBehindInputRulesThatTrackNoConnections(t *testing.T) {
	testenv.Need(t, "ip")
	g := newGuardedHost(t, newWire(t), "nft 'table inet filter { chain input { type filter hook input priority 0; tcp dport 22 drop; }; }'")
	shell(t, g.kernel, "nft list chain ip6 skep replay")
}

func TestAHostWithInputRulesAvoidsASilentNodeWithoutAComparison(t *testing.T) {
	p := newPublication(t)
	p.h1.stop()
	shell(t, p.h1.kernel, "nft 'table ip filter { chain input { type filter hook input priority 0; tcp dport 22 drop; }; }'")
	p.h1.applyHere()
	_, err := p.h1.manager.router.Avoid(t.Context(), outages{3: {}})
	must(t, err)
}
