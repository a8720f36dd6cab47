//go:build lab

package networks

import (
	"golang.org/x/sync/errgroup"
)

// A firewall is another program that decides about the packets of its host.
type firewall struct {
	host, packages string
	on, off        string
	// shows prints the rules, which contain refuses.
	shows, refuses string
}

// docker creates the rules with which Docker begins.
const docker = `iptables -N DOCKER && iptables -N DOCKER-USER && iptables -A DOCKER-USER -j RETURN && iptables -P FORWARD DROP &&
iptables -A FORWARD -j DOCKER-USER && iptables -A FORWARD -o docker0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT &&
iptables -A FORWARD -o docker0 -j DOCKER && iptables -A FORWARD -i docker0 ! -o docker0 -j ACCEPT && iptables -A FORWARD -i docker0 -o docker0 -j ACCEPT`

// firewalls has a different one for each host. m1 has two: the other one is that of an operator who uses legacy iptables.
var firewalls = []firewall{
	{host: "m1", packages: "iptables", on: docker + ` && iptables-legacy -A FORWARD -s 192.0.2.0/24 -j ACCEPT && iptables-legacy -A FORWARD -j REJECT`,
		off: "iptables -P FORWARD ACCEPT && iptables-legacy -F FORWARD", shows: "iptables -S FORWARD && iptables-legacy -S FORWARD", refuses: "-P FORWARD DROP"},
	// "ufw disable" deletes its rules before its policy, and drops all packets in between.
	{host: "w1", packages: "ufw", on: "ufw allow 51820/udp && ufw --force enable",
		off: "iptables -P INPUT ACCEPT && ufw disable", shows: "ufw status verbose", refuses: "disabled (routed)"},
	{host: "w2", packages: "firewalld", on: "mkdir -p /run/dbus /var/lib/dbus && dbus-daemon --system --fork && firewall-offline-cmd --add-port=51820/udp && firewalld >/tmp/firewalld.log 2>&1",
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
	}
	flows(s)
	for _, f := range firewalls {
		s.Must(f.host, f.off)
	}
	inside.works(s, 10)
}
