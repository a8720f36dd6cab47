//go:build lab

package hosts

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/guide"
)

// A routedStage has the manager m1 with strict rp_filter, and the machine gw outside of the swarm. They share the lab's LAN and a second
// link, eth1. gw is the gateway on both, and has the address of a distant client. As a cloud does, gw drops what m1 sends with the
// address of one link on the other.
type routedStage struct {
	*fixture.Stage
	first, gateway string // the addresses of m1 and gw on the lab's LAN
}

const routedSecond, routedSecondGateway, routedClient = "192.0.2.11", "192.0.2.13", "198.51.100.1"

func newRoutedStage(t *testing.T) routedStage {
	s := routedStage{Stage: fixture.NewHosts(t, "m1", "gw")}
	s.Patience, s.first, s.gateway = time.Minute, s.Hosts["m1"].Address().String(), s.Hosts["gw"].Address().String()
	for host, address := range map[string]string{"m1": routedSecond, "gw": routedSecondGateway} {
		s.Must(host, "sysctl -qw net.ipv4.conf.all.arp_ignore=1 net.ipv4.conf.all.arp_announce=2 && ip link add link eth0 name eth1 type macvlan mode bridge && "+
			"ip address add "+address+"/24 dev eth1 && ip link set eth1 up")
		s.Must(host, "mkdir /tmp/www && echo "+host+" >/tmp/www/name && setsid -f busybox httpd -f -p 9000 -h /tmp/www >/dev/null 2>&1 </dev/null")
	}
	s.Must("gw", "ip address add "+routedClient+"/32 dev lo && nft 'table ip cloud { chain in { type filter hook prerouting priority raw; "+
		"iifname eth0 ip saddr "+routedSecond+" drop; iifname eth1 ip saddr "+s.first+" drop; }; }'")
	s.Must("m1", "sysctl -qw net.ipv4.conf.all.rp_filter=1 && ip route replace default via "+s.gateway+" && ip route add default via "+routedSecondGateway+" table 100")
	s.Must("m1", "ctl swarm init --advertise-addr "+s.first)
	s.Must("m1", "ctl service create -q --no-resolve-image --name web --init --publish 8080:80 --publish mode=host,published=9090,target=80 "+
		"alpine sh -c 'mkdir /www && echo web >/www/name && exec httpd -f -h /www'")
	return s
}

// routedRequest returns a command that prints the name of the server at an address, or "closed".
func routedRequest(address string, flags ...string) string {
	return fmt.Sprintf("curl --noproxy '*' -fsS -m 1 %s http://%s/name || echo closed", strings.Join(flags, " "), address)
}

// client waits until the distant client gets an answer with want.
func (s routedStage) client(address, want string) {
	s.Helper()
	s.Until("gw", routedRequest(address, "--interface", routedClient), want)
}

// container waits until the container gets an answer with want.
func (s routedStage) container(address, want string) {
	s.Helper()
	s.Until("m1", "ctl exec web timeout 1 wget -qO- http://"+address+"/name || echo closed", want)
}

func TestPortsAnswerBesideTheRoutingRulesOfTheHost(t *testing.T) {
	all := newRoutedStage(t)
	run := func(name string, test func(s routedStage)) {
		t.Run(name, func(t *testing.T) { test(routedStage{all.In(t), all.first, all.gateway}) })
	}
	run("a second card with its own gateway", func(s routedStage) {
		s.client(routedSecond+":9000", "closed")
		s.client(routedSecond+":8080", "closed")
		s.Must("m1", "ip rule add from "+routedSecond+" table 100")
		for port, want := range map[string]string{":9000": "m1", ":8080": "web", ":9090": "web", ":8081": "closed"} {
			s.client(routedSecond+port, want)
			s.client(s.first+port, want)
		}
		s.Must("m1", "ctl network check")
		s.Must("m1", "iptables -I FORWARD -o skep0 -d 169.254.77.2 -p tcp --dport 8080 -j DROP")
		s.Must("gw", routedRequest(routedSecond+":8080", "--interface", routedClient), "closed")
		s.Must("m1", "iptables -F FORWARD && ip rule del from "+routedSecond+" table 100")
	})
	run("a rule for the first address", func(s routedStage) {
		s.Must("m1", "ip route add default via "+s.gateway+" table 101 && ip rule add from "+s.first+" table 101")
		s.Until("m1", routedRequest(s.first+":8080"), "web")
		s.container(s.first+":9000", "m1")
		s.container(s.first+":8080", "web")
		s.client(s.first+":8080", "web")
		s.client(routedSecond+":8080", "closed")
		s.Must("m1", "ctl network check && ip rule del from "+s.first+" table 101")
	})
	run("a VPN with a default route", func(s routedStage) {
		s.Must("m1", "ip route add throw "+s.gateway+" table 100 && ip rule add priority 5270 table 100")
		s.Until("gw", routedRequest(s.first+":8080"), "web")
		s.container(routedClient+":9000", "gw")
		s.client(routedSecond+":8080", "web")
		s.client(s.first+":9000", "closed")
		s.client(s.first+":8080", "closed")
		s.Must("m1", "ctl network check && ip rule del priority 5270")
	})
	run("a rule that keeps containers inside", func(s routedStage) {
		s.Must("m1", "ip rule add priority 10 iif skep0 prohibit")
		s.container(routedClient+":9000", "closed")
		s.MustExit("m1", "ctl network check", 1, "containers cannot reach", "published ports at "+s.first+" do not answer")
		s.Must("m1", "ip rule del priority 10")
	})
	run("an output rule against link-local addresses", func(s routedStage) {
		s.Must("m1", "iptables -A OUTPUT -d 169.254.0.0/16 -p tcp -j REJECT --reject-with tcp-reset")
		s.Must("m1", routedRequest("127.0.0.1:8080"), "closed")
		s.client(s.first+":8080", "web")
		fix, err := guide.Code("../../../docs/how-to/host-routing.md", "## Oracle Cloud")
		if err != nil {
			s.Fatal(err)
		}
		s.MustExit("m1", "ctl network check", 1, strings.Join(strings.Split(strings.TrimSpace(fix), "\n"), " && "))
		s.MustExit("m1", "ctl host check", 1, "does not work: processes of this host cannot connect to its published ports")
		s.Must("m1", fix)
		s.Must("m1", routedRequest("127.0.0.1:8080"), "web")
		s.container(s.first+":9000", "m1")
		s.Must("m1", "ctl network check && iptables -F")
	})
	run("a restart of systemd-networkd, while the daemon is stopped", func(s routedStage) {
		if err := s.Hosts["m1"].Install(s.Ctx, "systemd"); err != nil {
			s.Fatal(err)
		}
		s.startNetworkd("1")
		s.client(routedSecond+":8080", "web")
		if err := s.Hosts["m1"].StopDaemon(s.Ctx); err != nil {
			s.Fatal(err)
		}
		s.Must("m1", "ip rule add priority 77 from 203.0.113.77 table 77")
		s.stopNetworkd()
		s.startNetworkd("2")
		s.Until("m1", "ip rule show priority 77", "") // it deletes the rules of others
		s.client(routedSecond+":8080", "web")
		s.stopNetworkd()
		if err := s.Hosts["m1"].StartDaemon(s.Ctx); err != nil {
			s.Fatal(err)
		}
	})
	run("and leave nothing behind", func(s routedStage) {
		s.Until("m1", "ctl service ls", "web")
		s.Must("m1", "ip rule", "from 169.254.77.")
		s.Must("m1", "ctl swarm leave --force")
		s.Until("m1", "(ip rule; ip route show table all) | grep 169.254.77.", "")
		s.Must("m1", "ip rule", "from "+routedSecond)
	})
}

// startNetworkd starts systemd-networkd, which adds the routing rule for the second address. With a read-only /sys, it does not wait
// for udev. It then configures the existing links before it has read the rules, so a new link must make it delete foreign rules.
func (s routedStage) startNetworkd(link string) {
	s.Helper()
	s.Must("m1", `set -e; id systemd-network || useradd --system systemd-network
mkdir -p /run/systemd/network; install -d -o systemd-network -g systemd-network /run/systemd/netif; rm -f /tmp/networkd.log
printf '%s\n' '[Match]' 'Name=managed*' '[RoutingPolicyRule]' From=`+routedSecond+` Table=100 Priority=100 >/run/systemd/network/managed.network
setsid -f unshare --mount sh -c 'echo $$ >/tmp/networkd.pid; mount -o remount,bind,ro /sys; exec /lib/systemd/systemd-networkd' >/tmp/networkd.log 2>&1 </dev/null`)
	s.Until("m1", "cat /tmp/networkd.log", "Enumeration completed")
	s.Must("m1", fmt.Sprintf("ip link add managed%s type veth peer name peer%[1]s && ip link set peer%[1]s up", link))
}

func (s routedStage) stopNetworkd() {
	s.Helper()
	s.Must("m1", "pid=$(cat /tmp/networkd.pid) && kill $pid && tail --pid $pid -s 0.05 -f /dev/null")
}
