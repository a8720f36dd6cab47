//go:build lab

package production

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-project/skep/integration/internal/hostsetup"
)

const (
	// defaultDataPort and otherDataPort are the UDP ports of the data path in the manual.
	defaultDataPort, otherDataPort = 51820, 41820
	// plainDataPort is only for swarms without encryption, so it stays closed.
	plainDataPort = 4789
	managerPort   = 2377
	metricsPort   = 9323
)

// chooseSetups gives each host that can be a node its firewall and its settings.
func (s *swarm) chooseSetups(seed uint64) {
	names := slices.Concat(s.nodes, []string{spare, lastResort})
	s.setups = map[string]hostsetup.Setup{}
	for i, setup := range hostsetup.Choose(rand.New(rand.NewPCG(seed, 1)), len(names)) {
		s.setups[names[i]] = setup
		s.Log("host " + s.describe(names[i]))
	}
}

// describe returns the name of a host with its setup, or "" without a host.
func (s *swarm) describe(host string) string {
	if host == "" {
		return ""
	}
	return fmt.Sprintf("%s: %s", host, s.setups[host])
}

// boot switches a host on, and does not start its daemon.
func (s *swarm) boot(host string) {
	s.Helper()
	s.check(s.Hosts[host].Boot(s.Ctx))
	s.check(s.setups[host].Apply(s.Ctx, s.Lab, s.Hosts[host], s.openings()...))
}

// advertise returns the change of a command that creates a swarm. On a host with several addresses, the command asks for one.
func (s *swarm) advertise(host, command string) string {
	if settings := s.setups[host].Settings; slices.Contains(settings, hostsetup.SecondCard) || slices.Contains(settings, hostsetup.VPN) {
		return command + "=" + command + " --advertise-addr eth0"
	}
	return command + "=" + command
}

// openings returns what the manual tells users to open: the ports in the table of the installation guide for the LAN, the ports
// of the proxy for everyone, and the port of the metrics for the desk.
func (s *swarm) openings() []hostsetup.Opening {
	s.Helper()
	text, err := os.ReadFile(guides + "../install.md")
	s.check(err)
	all := []hostsetup.Opening{{From: netip.PrefixFrom(s.Hosts[desk].Address(), 32), Protocol: "tcp", Port: metricsPort}}
	for _, port := range []int{80, 443} {
		all = append(all, hostsetup.Opening{From: netip.MustParsePrefix("0.0.0.0/0"), Protocol: "tcp", Port: port})
	}
	for _, row := range regexp.MustCompile(`(?m)^\| (TCP|UDP) (\d+) \|`).FindAllStringSubmatch(string(text), -1) {
		port, err := strconv.Atoi(row[2])
		s.check(err)
		if port == defaultDataPort {
			port = s.dataPort
		}
		if port != plainDataPort {
			all = append(all, hostsetup.Opening{From: s.Lab.Subnet(), Protocol: strings.ToLower(row[1]), Port: port})
		}
	}
	return all
}

// admitOwnContainers lets the containers of a host log in at its manager. The manual asks for that if there is no other manager.
func (s *swarm) admitOwnContainers(host string) {
	s.Helper()
	containers := hostsetup.Opening{From: netip.MustParsePrefix("169.254.77.2/32"), Protocol: "tcp", Port: managerPort}
	s.check(s.setups[host].Firewall.Open(s.Ctx, s.Hosts[host], containers))
}

// checkFirewalls checks that each firewall denies by default, and that the checks of Skep accept each host.
func (s *swarm) checkFirewalls() {
	for i, host := range s.nodes {
		metrics := fmt.Sprintf("curl -fsS --noproxy '*' -m 1 -o /dev/null %s:%d/metrics", host, metricsPort)
		if r := s.Run(s.nodes[(i+1)%len(s.nodes)], metrics); r.Code == 0 {
			s.Errorf("%s admits other nodes to port %d, want only the desk", s.describe(host), metricsPort)
		}
		s.Must(host, "ctl host check")
		s.Must(host, "ctl network check", "no fault found")
	}
}
