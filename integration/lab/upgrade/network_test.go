//go:build lab

package upgrade

import (
	"context"
	"fmt"
	"os"
	"strings"

	"github.com/skep-project/skep/integration/internal/cluster"
)

// checkDefaultNetwork changes the default network of a swarm whose released version has no networks. Only new services may get
// it; those of that version stay in the network of their hosts, also after an update. The
// containers of a new network must reach each other on all hosts.
func (s *swarm) checkDefaultNetwork() {
	s.Helper()
	const isolate = "ctl swarm update --default-network isolated"
	m := s.Members[0]
	defaultNetwork := func() string {
		return strings.TrimSpace(s.mustRun(m, "ctl info --format '{{.Swarm.Cluster.DefaultNetwork}}'"))
	}
	if got := defaultNetwork(); got != "host" {
		s.Errorf("default network %q after the upgrade, want host", got)
	}
	const quick = "--update-monitor 1s --replicas "
	s.must(s.Create(s.Context(), "unchanged", quick+"1"))
	s.mustRun(m, "ctl network create shop")
	s.must(s.Create(s.Context(), "connected", quick+fmt.Sprint(len(s.Members))+" --network shop"))
	s.mustRun(m, isolate)
	if got := defaultNetwork(); got != "isolated" {
		s.Errorf("default network %q after %s", got, isolate)
	}
	s.must(s.Create(s.Context(), "isolated", quick+fmt.Sprint(len(s.Members))))
	s.mustRun(m, "ctl service update --force --update-parallelism 0 --update-monitor 1s spread")

	found := map[string]int{}
	for _, p := range s.containers() {
		found[p.Service]++
		shared := map[string]bool{"every": true, "rolling": true, "spread": true, "unchanged": true}[p.Service]
		if s.sharesNetwork(p.Host, p.Pid) != shared {
			s.Errorf("container of service %s on %s: uses the network of its host: %v, want %v", p.Service, p.Host, !shared, shared)
		}
	}
	for service, want := range map[string]int{"every": 5, "spread": 5, "unchanged": 1, "connected": 5, "isolated": 5} {
		if found[service] != want {
			s.Errorf("service %s has %d containers, want %d", service, found[service], want)
		}
	}
	s.Logf("== only new services got another network than that of their hosts")
	s.checkNetworks()
}

// checkNetworks waits until the containers of each host reach those of the others.
func (s *swarm) checkNetworks() {
	s.Helper()
	for _, m := range s.Members {
		s.must(cluster.Until(s.Context(), waitLimit, func(ctx context.Context) error {
			r, err := m.Shell(ctx, "ctl network check") // pings containers on the other hosts
			if err == nil && r.Code != 0 {
				err = fmt.Errorf("%s: ctl network check: exit code %d: %s%s", m.Name(), r.Code, r.Stdout, r.Stderr)
			}
			return err
		}))
	}
	s.Logf("== the containers of all hosts reach each other")
}

// sharesNetwork reports whether a process is in the network namespace of a host.
func (s *swarm) sharesNetwork(host string, pid int) bool {
	s.Helper()
	namespace, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/net", pid))
	s.must(err)
	return namespace == strings.TrimSpace(s.mustRun(s.member(host), "readlink /proc/self/ns/net"))
}
