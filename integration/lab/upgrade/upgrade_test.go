//go:build lab

package upgrade

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/internal/testenv"
)

// TestARunningSwarmIsUpgradedHostByHost upgrades a swarm of each released version, at the same time, because
// most of the test waits. It upgrades the managers, with leaders of each
// version among followers of the other, and then the workers. It downgrades a manager and
// a worker and upgrades them again. Between these steps, it creates, updates and removes
// services. After the feature level is raised, a downgrade to a lower level must fail, and the
// swarm can have networks. An update that the released version has begun lasts through all of that.
func TestARunningSwarmIsUpgradedHostByHost(t *testing.T) {
	t.Parallel()
	for _, r := range releases {
		t.Run(r.commit[:8], func(t *testing.T) {
			if !r.isRecent() {
				testenv.Long(t)
			}
			t.Parallel()
			upgrade(newSwarm(t, r))
		})
	}
}

// TestTheReleasedProgramsBuild fills the cache. The Makefile runs it before the lab suites, beside which the builds would use up
// the time of the upgrades.
func TestTheReleasedProgramsBuild(t *testing.T) {
	for _, r := range releases {
		if testenv.IsLong() || r.isRecent() {
			r.programs(t)
		}
	}
}

func upgrade(s *swarm) {
	s.Helper()
	updated, outdated := s.beginUpdate()
	containers := s.containers()
	if len(containers) != 12 {
		s.Fatalf("%d containers run, want 12: %v", len(containers), containers)
	}
	s.startWriter()
	s.checkWrites("released")

	s.install(newVersion, "m1")
	s.makeLeader("m1")
	s.checkWrites("new-leader")
	s.checkDeployment("new-leader")

	s.install(newVersion, "m2")
	s.makeLeader("m3")
	s.checkWrites("old-leader")
	s.checkDeployment("old-leader")

	s.install(newVersion, "m3")
	s.install(newVersion, "w1")
	s.install(newVersion, "w2")
	s.checkWrites("upgraded")
	s.checkContainers(containers)

	s.install(oldVersion, "m2")
	s.install(oldVersion, "w1")
	s.checkWrites("one-step-back")
	s.checkDeployment("one-step-back")
	if s.from.hasNetworks() {
		s.checkNetworks()
	}
	s.install(newVersion, "m2")
	s.awaitAddressCheck("ctl machine upgrade w1;")
	s.install(newVersion, "w1") // these hosts have no ssh; the suite machine runs that command
	s.checkWrites("forward-again")
	s.checkContainers(containers)

	const raiseLevel = "ctl swarm update --feature-level latest"
	s.awaitAddressCheck(raiseLevel + ";")
	s.mustRun(s.member("m1"), raiseLevel)
	s.awaitAddressCheck("")
	s.checkWrites("feature-level-raised")
	if s.from.hasLatestLevel() {
		s.install(oldVersion, "m2")
		s.checkWrites("back-at-the-latest-level")
	} else {
		s.checkDowngradeRefused("m2", "this version is too old for this log; install the version the other managers run")
	}
	s.install(newVersion, "m2")
	s.checkWrites("forward-at-last")
	s.checkContainers(containers)
	if s.from.hasNetworks() {
		s.checkNetworks()
	} else {
		s.checkDefaultNetwork()
	}
	s.finishUpdate(updated, outdated)
	s.checkReleasedDrain("w2")
}

// awaitAddressCheck waits until "ctl swarm check" prints these commands for its finding address-check. If the released version
// checks addresses too, there must be no such finding at any step.
func (s *swarm) awaitAddressCheck(want string) {
	s.Helper()
	if s.from.checksAddresses() {
		want = ""
	}
	const check = `ctl swarm check --format '{{range .Findings}}{{if eq .Name "address-check"}}{{range .Objects}}{{range .Commands}}{{.}};{{end}}{{end}}{{end}}{{end}}'`
	s.must(cluster.Until(s.Context(), waitLimit, func(ctx context.Context) error {
		r, err := s.member("m1").Shell(ctx, check) // other findings remain
		if err == nil && (strings.TrimSpace(r.Stdout) != want || r.Stderr != "") {
			err = fmt.Errorf("the commands of address-check are %q, want %q; %s", r.Stdout, want, r.Stderr)
		}
		return err
	}))
}
