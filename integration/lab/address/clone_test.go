//go:build lab

package address

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestACloneTakesNoTraffic copies the disk of the holder to the spare host.
func TestACloneTakesNoTraffic(t *testing.T) {
	t.Parallel()
	const hasNoNetwork = `test -z "$(ls /run/skep/netns 2>/dev/null)" && echo none`
	s := newSwarm(t, worker)
	original, clone := s.Hosts[worker], s.Hosts[spare]
	state := filepath.Join(clone.Dir(), "state")
	s.Must(spare, "ctl swarm leave")
	s.check(clone.Kill())
	s.check(os.RemoveAll(state))
	s.check(original.Pause())
	s.check(exec.CommandContext(s.Ctx, "cp", "-a", filepath.Join(original.Dir(), "state"), state).Run())
	s.check(original.Resume())
	s.await(s.servedBy(manager, worker))

	s.step("with a new address", func(s *swarm) {
		s.powerOn(spare)
		for !strings.Contains(s.Run(spare, "ctl info").Stdout, "two machines") {
			s.now(s.servedBy(manager, worker))
			s.now(s.heldBy(worker))
			s.Must(spare, hasNoNetwork)
		}
		s.Until(manager, "ctl node ls", "cloned")
	})
	s.step("without a sign of a clone", func(s *swarm) {
		s.check(clone.Kill())
		s.check(os.Remove(filepath.Join(state, "unconfirmed.json")))
		s.powerOn(spare)
		s.Until(spare, "ls /run/skep/netns", "router")
		s.Until(spare, hasNoNetwork, "none")
		s.await(s.servedBy(manager, worker))
		s.now(s.heldBy(worker))
	})
}
