//go:build lab

package upgrade

import (
	"testing"

	"github.com/skep-project/skep/internal/testenv"
)

// TestARunningSwarmIsUpgradedHostByHost upgrades the managers, with leaders of each
// version among followers of the other, and then the workers. It downgrades a manager and
// a worker and upgrades them again. Between these steps, it creates, updates and removes
// services. After the feature level is raised, a downgrade must fail. An update that the released version has begun lasts through all of that.
func TestARunningSwarmIsUpgradedHostByHost(t *testing.T) {
	t.Parallel()
	forEach(t, previousReleases, func(t *testing.T, r release) { upgrade(newSwarm(t, r, 3)) })
}

// TestTheReleasedProgramsBuild fills the cache. The Makefile runs it before the lab suites, beside which the builds would use up
// the time of the upgrades.
func TestTheReleasedProgramsBuild(t *testing.T) {
	for _, releases := range [][]release{previousReleases, olderReleases} {
		for i, r := range releases {
			if i == 0 || testenv.IsLong() {
				r.programs(t)
			}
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
	s.checkStackWithNewLeader()

	s.install(newVersion, "m2")
	s.makeLeader("m3")
	s.checkWrites("old-leader")
	s.checkDeployment("old-leader")
	s.checkStackWithOldLeader()

	s.install(newVersion, "m3")
	s.install(newVersion, "w1")
	s.install(newVersion, "w2")
	s.checkWrites("upgraded")
	s.checkContainers(containers)

	s.install(oldVersion, "m2")
	s.install(oldVersion, "w1")
	s.checkWrites("one-step-back")
	s.checkDeployment("one-step-back")
	s.checkNetworks()
	s.install(newVersion, "m2")
	s.install(newVersion, "w1")
	s.checkWrites("forward-again")
	s.checkContainers(containers)

	s.mustRun(s.member("m1"), raiseLevel)
	s.checkWrites("feature-level-raised")
	s.checkDowngradeRefused("m2", "this version is too old for this log; install the version the other managers run")
	s.install(newVersion, "m2")
	s.checkWrites("forward-at-last")
	s.checkContainers(containers)
	s.checkNetworks()
	s.finishUpdate(updated, outdated)
	s.checkReleasedDrain("w2")
}

const raiseLevel = "ctl swarm update --feature-level latest"
