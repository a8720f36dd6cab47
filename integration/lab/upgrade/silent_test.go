//go:build lab

package upgrade

import (
	"context"
	"testing"

	"github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/internal/testenv"
)

// TestNodesOfBothVersionsAvoidADeadHostOfTheOther cuts the power of all managers, so that only the probes between the nodes can help.
func TestNodesOfBothVersionsAvoidADeadHostOfTheOther(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	avoidDeadHosts(newSwarm(t, previousReleases[0], 3))
}

func avoidDeadHosts(s *swarm) {
	s.install(newVersion, "m1")
	s.install(newVersion, "w1")
	s.must(s.CreateWeb(s.Context(), "web", "--mode global --update-monitor 1s"))
	s.checkNetworks() // fails while a node takes another for silent
	survivors := []*cluster.Member{s.member("w1"), s.member("w2")}
	allAnswer := func(ctx context.Context) error { return cluster.RequestEach(ctx, survivors, 30) }
	s.must(cluster.Until(s.Context(), waitLimit, allAnswer))
	for _, m := range s.Managers() {
		s.must(m.PowerOff())
	}
	s.must(cluster.Until(s.Context(), waitLimit, allAnswer))

	s.must(survivors[0].StopDaemon(s.Context()))
	s.must(survivors[0].Start(s.Context()))
	s.must(cluster.Until(s.Context(), waitLimit, func(ctx context.Context) error {
		s.must(allAnswer(ctx))
		_, err := survivors[0].Run(ctx, "ctl network check 2>&1 | grep '"+s.member("m2").Address().String()+".*answer'") // the new daemon has its verdicts
		return err
	}))
	s.must(allAnswer(s.Context()))
}
