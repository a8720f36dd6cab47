//go:build lab

package sick

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/internal/testenv"
)

const (
	// verdictLimit is the time after which "ctl explain" names a fault of the data path. The goal is 30 s, but the tests share their CPUs.
	verdictLimit = time.Minute
	// servedLimit is the time after which the clients of a task on an unreachable node are served again.
	servedLimit = 2 * time.Minute
	unreachable = "other nodes cannot reach it"
)

func TestANodeThatItsPeersCannotReachIsUnhealthy(t *testing.T) {
	t.Parallel()
	s := newSwarm(t, setup{replicas: 1})
	s.dropOnSick("udp dport 51820")
	blocked := time.Now()
	s.explains(blocked, s.sick.Name()+": "+unreachable, "UDP port")
	s.replaced(blocked, servedLimit)
	s.within("the old program ends", time.Now(), recoveryLimit, s.converged)
	s.ctl("service update --env-add V=2 --update-order start-first web") // the empty node would be the first choice
	s.must(s.hasSuccessor(), s.serves(s.Others(s.sick)))
	s.must(s.prints("ctl node ls | grep -w "+s.sick.Name(), "Ready", "unreachable")) // without a task, too
	s.logState()
	s.repairSick()
	s.recovers()
}

func TestABrokenPairIsNamedAndMovesNothing(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	s := newSwarm(t, setup{replicas: 1})
	other := s.Others(s.sick)[1]
	s.dropOnSick(fmt.Sprintf("ip saddr %s udp dport 51820", other.Address()))
	s.explains(time.Now(), s.sick.Name()+": it cannot exchange packets with "+other.Name())
	s.logState()
	s.holds("the program stays", time.Minute, s.runsAlone)
	s.repairSick()
	s.recovers()
}

func TestANodeWithoutTasksWhosePortIsTakenIsUnreachable(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	s := newSwarm(t, setup{replicas: 1})
	idle := s.Others(s.sick)[1]
	vpn, err := idle.TakeUDPPort(s.Context(), 41820)
	s.must(err)
	defer vpn.Close()
	s.ctl("swarm update --data-path-port 41820")
	s.explains(time.Now(), idle.Name()+": "+unreachable, "another program uses UDP port 41820")
	s.logState()
	s.must(vpn.Close())
	s.within("the fault ends", time.Now(), 2*recoveryLimit, s.hasNoFault)
	s.must(s.runsAlone(), s.serves(s.Members))
}

func TestPacketLossMovesNoTask(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	s := newSwarm(t, setup{replicas: 1})
	for _, m := range s.Members {
		s.drop(m, "udp dport 51820 numgen random mod 100 < 30")
	}
	s.holds("the program stays", 3*time.Minute, func() error { return errors.Join(s.runsAlone(), s.hasNoFault()) })
}

// drop makes a host drop the arriving packets that match an expression of nft.
func (s *swarm) drop(m *cluster.Member, match string) {
	s.Helper()
	s.must(m.DropPackets(s.Context(), "input", match))
}

func (s *swarm) dropOnSick(match string) { s.drop(s.sick, match) }

func (s *swarm) repairSick() {
	s.Helper()
	s.must(s.sick.AdmitPackets(s.Context()))
	s.within("the fault ends", time.Now(), recoveryLimit, s.hasNoFault)
}

// explains waits until "ctl explain" without arguments prints each text.
func (s *swarm) explains(since time.Time, texts ...string) {
	s.Helper()
	s.within("the cause is named", since, verdictLimit, func() error { return s.prints("ctl explain", texts...) })
}

func (s *swarm) hasNoFault() error {
	out, err := s.manager.Run(s.Context(), "ctl node ls")
	if err == nil && strings.Contains(out, "unreachable") {
		err = fmt.Errorf("the nodes are\n%s", out)
	}
	return err
}
