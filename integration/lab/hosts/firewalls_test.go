//go:build lab

package hosts

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/network/hostfirewall"
	"github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/integration/internal/fixture"
)

// firewallReportArgument makes the program of these tests print what package hostfirewall says about its host.
const firewallReportArgument = "report-firewalls"

func init() {
	if len(os.Args) != 2 || os.Args[1] != firewallReportArgument {
		return
	}
	denying, denyingErr := hostfirewall.DenyingInput(context.Background())
	problems, err := hostfirewall.Problems(context.Background(), netip.Addr{}, []hostfirewall.Port{{Protocol: "tcp", Number: 2377}, {Protocol: "udp", Number: 51820}})
	if err := errors.Join(denyingErr, err); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	fmt.Printf("denying: %s\n", denying)
	for _, p := range problems {
		fmt.Printf("problem: %s\nfix: %s\n", p.Text, p.Fix)
	}
	os.Exit(0)
}

// A firewallStage has the node m1 with a service, and two machines outside the swarm: client and stranger. Each of the three hosts
// serves the ports 9000 and 9001 itself.
type firewallStage struct {
	*fixture.Stage
	// prelude begins each command of the node.
	prelude string
}

// The connections that a test of a firewall tries.
const (
	clientToPublished     = "client to the published port"
	strangerToPublished   = "stranger to the published port"
	clientToClosedPort    = "client to port 9001 of the node"
	containerToClient     = "container to the client"
	containerToStranger   = "container to the stranger"
	containerToOpenPort   = "container to port 9000 of the node"
	containerToClosedPort = "container to port 9001 of the node"
)

// hostPortsClosed is what a firewall refuses that opens only the ports 8080 and 9000.
var hostPortsClosed = []string{clientToClosedPort, containerToClosedPort}

func newFirewallStage(t *testing.T) *firewallStage {
	s := &firewallStage{Stage: fixture.NewHosts(t, "m1", "client", "stranger")}
	s.Ctx, s.Patience = t.Context(), 3*time.Minute // each command of firewalld and ufw starts Python
	for name := range s.Hosts {
		s.serveHostPorts(name)
	}
	s.Must("m1", "ctl swarm init && ctl service create -q --no-resolve-image --name web --init --publish 8080:80 "+
		"alpine sh -c 'mkdir /www && echo served >/www/page && exec httpd -f -h /www'")
	s.expectRefused()
	return s
}

func (s *firewallStage) in(t *testing.T) *firewallStage { return &firewallStage{s.In(t), s.prelude} }

func (s *firewallStage) serveHostPorts(host string) {
	s.Must(host, "mkdir /tmp/www && echo served >/tmp/www/page && for port in 9000 9001; do busybox httpd -p $port -h /tmp/www </dev/null >/dev/null 2>&1; done")
}

// node runs a command on the node. $stranger is the address of that machine.
func (s *firewallStage) node(line string, want ...string) string {
	s.Helper()
	return s.Must("m1", fmt.Sprintf("%sstranger=%s; %s", s.prelude, s.Hosts["stranger"].Address(), line), want...)
}

// expectRefused waits until these connections fail, and all others get an answer.
func (s *firewallStage) expectRefused(want ...string) {
	s.Helper()
	get := func(host string, port int) string {
		return fmt.Sprintf("timeout 2 busybox wget -Y off -qO- http://%s:%d/page", s.Hosts[host].Address(), port)
	}
	const container = "ctl exec web "
	connections := map[string][2]string{
		clientToPublished: {"client", get("m1", 8080)}, strangerToPublished: {"stranger", get("m1", 8080)}, clientToClosedPort: {"client", get("m1", 9001)},
		containerToClient: {"m1", container + get("client", 9000)}, containerToStranger: {"m1", container + get("stranger", 9000)},
		containerToOpenPort: {"m1", container + get("m1", 9000)}, containerToClosedPort: {"m1", container + get("m1", 9001)},
	}
	names := slices.Sorted(maps.Keys(connections))
	err := cluster.Until(s.Ctx, s.Patience, func(ctx context.Context) error {
		var trying sync.WaitGroup
		errs := make([]error, len(names))
		for i, name := range names {
			trying.Go(func() {
				r, err := s.Hosts[connections[name][0]].Shell(ctx, connections[name][1])
				if refused := slices.Contains(want, name); err != nil || strings.Contains(r.Stdout, "served") == refused {
					errs[i] = errors.Join(fmt.Errorf("%s: %q; want a refusal: %v", name, r.Stdout+r.Stderr, refused), err)
				}
			})
		}
		trying.Wait()
		return errors.Join(errs...)
	})
	if err != nil {
		s.Run("m1", "nft list ruleset")
		s.Fatal(err)
	}
}

// fixProblems expects a report with some texts, runs its fixes, and expects no problem then.
func (s *firewallStage) fixProblems(want ...string) {
	s.Helper()
	program, err := os.Executable()
	if err != nil {
		s.Fatal(err)
	}
	report := s.Share("m1", program) + " " + firewallReportArgument
	for line := range strings.Lines(s.node(report, want...)) {
		if fix, isFix := strings.CutPrefix(line, "fix: "); isFix {
			s.node(fix)
		}
	}
	if got := s.node(report); strings.Contains(got, "problem: ") {
		s.Errorf("after the fixes:\n%swant no problem", got)
	}
}

func TestContainersPassTheDefaultOfAFirewallAndTheHostStaysClosed(t *testing.T) {
	stage := newFirewallStage(t)
	if err := stage.Hosts["m1"].Install(stage.Ctx, "ufw"); err != nil {
		t.Fatal(err)
	}
	nftablesConf := func(rules string) string {
		return `cat >/etc/nftables.conf <<END && nft -f /etc/nftables.conf
flush ruleset
table inet filter {
	chain input { type filter hook input priority filter; policy drop; iif lo accept; ct state established,related accept; tcp dport { 22, 8080, 9000 } accept; }
	chain forward { type filter hook forward priority filter; ` + rules + ` meta l4proto tcp reject with tcp reset; meta l4proto udp reject; drop; }
}
END`
	}
	for _, tt := range []struct{ name, program, on, block, off string }{
		{"nftables.conf", "nftables", nftablesConf(""), nftablesConf("ip saddr $stranger reject; ip daddr $stranger reject;"), "nft flush ruleset"},
		{"DOCKER-USER", "iptables",
			"iptables -N DOCKER-USER && iptables -A FORWARD -j DOCKER-USER && iptables -P FORWARD DROP && iptables -A INPUT -i lo -j ACCEPT && " +
				"iptables -A INPUT -m conntrack --ctstate ESTABLISHED -j ACCEPT && iptables -A INPUT -p tcp -m multiport --dports 8080,9000 -j ACCEPT && iptables -A INPUT -j REJECT",
			"iptables -A DOCKER-USER -s $stranger -j REJECT && iptables -A DOCKER-USER -d $stranger -j REJECT", "nft flush ruleset"},
		{"ufw", "ufw", "ufw allow 8080,9000/tcp && ufw deny 2377 && ufw deny 51820/udp && ufw --force enable", "ufw route reject from $stranger && ufw route reject to $stranger", "true"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := stage.in(t)
			s.node(tt.on)
			s.expectRefused(hostPortsClosed...)
			s.node(tt.block)
			s.node("ctl host check", "works without connections from other nodes: "+tt.program+" does not let other machines connect to 2377/tcp, 51820/udp")
			s.fixProblems("denying: "+tt.program, tt.program+" does not let other machines connect to 2377/tcp, 51820/udp")
			s.expectRefused(append([]string{strangerToPublished, containerToStranger}, hostPortsClosed...)...)
			s.node(tt.off)
		})
	}
	t.Run("a port that ufw closes is named with the command that opens it", func(t *testing.T) {
		s := stage.in(t)
		get := fmt.Sprintf("timeout 2 busybox wget -Y off -qO- http://%s:8081/page || echo closed", s.Hosts["m1"].Address())
		s.MustExit("m1", "ctl service update -q --publish-add 9000:80 web", 1, "process busybox", "on node m1 listens on port 9000")
		s.node("ctl service update -q --publish-add 8081:80 web 2>&1", "ufw on m1 admits nobody to 8081/tcp; to admit all clients, run there: ufw allow 8081/tcp")
		s.Must("client", get, "closed")
		s.MustExit("m1", "ctl network check", 1, "the input rules of ufw admit nobody to 8081/tcp")
		s.node("ctl explain web || true", "the firewall of m1 admits nobody to 8081/tcp")
		s.node("ctl host check", "works without some published ports", "ufw allow 8081/tcp")
		s.Until("m1", "ctl node ls", "ports closed")
		s.node("ufw allow 8081/tcp")
		s.Until("client", get, "served")
		s.Until("m1", "ctl network check", "no fault found")
		s.node("ctl service update -q --publish-add 5353:53/udp web 2>&1", "ufw allow 5353/udp") // ufw accepts that port at a multicast address
	})
}
