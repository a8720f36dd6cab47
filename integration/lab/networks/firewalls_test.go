//go:build lab

package networks

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/skep-project/skep/integration/internal/cluster"
)

// A firewall is another program that decides about the packets of its host.
type firewall struct {
	host, packages string
	on, off        string
	// shows prints the rules, which contain refuses.
	shows, refuses string
	// blocks lists ways to refuse the packets from and to the machine $bad, one after the other.
	blocks []block
}

// A block is a specific rule of the operator.
type block struct {
	on, off string
	// ofInput is true for an input rule, which closes only the published port.
	ofInput bool
}

// docker creates the rules with which Docker begins.
const docker = `iptables -N DOCKER && iptables -N DOCKER-USER && iptables -A DOCKER-USER -j RETURN && iptables -P FORWARD DROP &&
iptables -A FORWARD -j DOCKER-USER && iptables -A FORWARD -o docker0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT &&
iptables -A FORWARD -o docker0 -j DOCKER && iptables -A FORWARD -i docker0 ! -o docker0 -j ACCEPT && iptables -A FORWARD -i docker0 -o docker0 -j ACCEPT`

// stopsUFW comes before each command that stops or restarts ufw. Such a command deletes the rules before the policy, and the host
// drops all packets in between. On a busy machine, that takes longer than a client waits.
const stopsUFW = "iptables -P INPUT ACCEPT && "

// firewalls has a different one for each host. m1 has two: the other one is that of an operator who uses legacy iptables.
var firewalls = []firewall{
	{host: "m1", packages: "iptables", on: docker + ` && iptables-legacy -A FORWARD -s 192.0.2.0/24 -j ACCEPT && iptables-legacy -A FORWARD -j REJECT`,
		off: "iptables -P FORWARD ACCEPT && iptables-legacy -F FORWARD", shows: "iptables -S FORWARD && iptables-legacy -S FORWARD", refuses: "-P FORWARD DROP",
		blocks: []block{
			{on: "iptables -I DOCKER-USER -s $bad -j REJECT && iptables -I DOCKER-USER -d $bad -j REJECT", off: "iptables -F DOCKER-USER"},
			{on: "iptables-legacy -I FORWARD 2 -s $bad -j REJECT && iptables-legacy -I FORWARD 5 -d $bad -j REJECT",
				off: "iptables-legacy -D FORWARD -s $bad -j REJECT && iptables-legacy -D FORWARD -d $bad -j REJECT"},
			{on: "iptables -I INPUT -s $bad -p tcp --dport 8080 -j REJECT", off: "iptables -D INPUT 1", ofInput: true},
		}},
	{host: "w1", packages: "ufw", on: "ufw allow 8053,51820/udp && ufw allow 8080,8081,9090/tcp && ufw --force enable",
		off: stopsUFW + "ufw disable", shows: "ufw status verbose", refuses: "disabled (routed)",
		blocks: []block{
			{on: "ufw prepend reject from $bad to any port 8080", off: "ufw delete reject from $bad to any port 8080", ofInput: true},
			{on: stopsUFW + "ufw default reject routed && ufw route reject from $bad && ufw route reject to $bad && " + stopsUFW + "ufw reload && iptables -S ufw-reject-forward | grep REJECT",
				off: "ufw route delete reject from $bad && ufw route delete reject to $bad"},
		}},
	{host: "w2", packages: "firewalld", on: "mkdir -p /run/dbus /var/lib/dbus && dbus-daemon --system --fork && firewall-offline-cmd --add-port=51820/udp --add-port=8053/udp --add-port=8080-8081/tcp --add-port=9090/tcp && firewalld >/tmp/firewalld.log 2>&1",
		off: "kill -KILL $(cat /run/firewalld.pid) && nft delete table inet firewalld", shows: "nft list chain inet firewalld filter_FORWARD", refuses: "reject with icmpx admin-prohibited"},
}

// besideFirewalls turns on another firewall on each host, as on a server that has had one before. It may interrupt only the
// connections that the host forwards, and only until the daemon has noticed it.
func besideFirewalls(s *swarm) {
	var installing errgroup.Group
	for _, f := range firewalls {
		installing.Go(func() error { return s.Hosts[f.host].Install(s.Ctx, f.packages) })
	}
	if err := installing.Wait(); err != nil {
		s.Fatal(err)
	}
	inside := s.startClient(s.container("shop", "api", "w1").place, s.virtual("shop", "web"), secret)
	var forwarded []*client
	for _, f := range firewalls {
		forwarded = append(forwarded, s.startClient(s.outside(), s.port(f.host, "8080"), ""),
			s.startClient(s.container("shop", "web", f.host).place, s.port("outside", "8080"), ""))
	}
	for _, f := range firewalls {
		s.Must(f.host, f.on)
		s.Until(f.host, f.shows, f.refuses)
	}
	for _, c := range forwarded {
		s.Logf("the client of %s lost %d requests", c.address, c.recovers(s))
		c.stop()
	}
	flows(s)
	for _, f := range firewalls {
		for _, b := range f.blocks {
			b.holds(s, f.host)
		}
	}
	for _, f := range firewalls {
		s.Must(f.host, f.off)
	}
	inside.works(s, 10)
}

// holds checks that the block cuts off the machine outside from the containers of a host, and nothing else.
func (b block) holds(s *swarm, host string) {
	s.Helper()
	container, neighbour := s.container("shop", "web", host).place, hostPlace(s.Hosts["w2"])
	expect := func(when string, outsideServed bool) {
		s.Helper()
		err := cluster.Until(s.Ctx, waitLimit, func(context.Context) error {
			for _, c := range []struct {
				from    place
				address string
				want    bool
			}{
				{neighbour, s.port(host, "8080"), true},
				{s.outside(), s.port(host, "8080"), outsideServed},
				{container, s.port("outside", "8080"), outsideServed || b.ofInput},
			} {
				if answer, err := c.from.ask(c.address, ""); (err == nil) != c.want {
					return errors.Join(fmt.Errorf("%s answers %q; want an answer: %v", c.address, answer, c.want), err)
				}
			}
			return nil
		})
		if err != nil {
			s.Errorf("on %s, after %q: %v", host, when, err)
		}
	}
	bad := "bad=" + s.Hosts["outside"].Address().String() + "; "
	for command := range strings.SplitSeq(b.on, " && ") { // each call of ufw takes seconds on a busy machine
		s.Must(host, bad+command)
	}
	expect(b.on, false)
	s.Must(host, bad+b.off)
	expect(b.off, true)
}
