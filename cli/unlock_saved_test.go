package cli_test

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/cli/clitest"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestACommandThatCreatesAnUnlockKeyWaitsUntilTheManagersHaveSavedIt(t *testing.T) {
	t.Parallel()
	const fault = "the save command has failed: exit status 1"
	for _, line := range []string{"swarm unlock-key --rotate", "swarm unlock-key --rotate -q", "swarm update --autolock"} {
		for _, fails := range []bool{false, true} {
			clitest.InSwarm(t, clitest.Config{Managers: 3}, func(s *clitest.Swarm) {
				if strings.Contains(line, "--rotate") {
					s.Ctl("swarm update --autolock")
				}
				// Each manager saves the next key after n seconds.
				next := s.Snapshot().Cluster().GetUnlockNumber() + 1
				for n := byte(1); n <= 3; n++ {
					s.Describe(n, func(d *modelv1.NodeDescription) { d.UnlockKeySave = &modelv1.UnlockKeySave{} })
					saved := &modelv1.UnlockKeySave{Number: next}
					if fails && n == 3 {
						saved.Fault = fault
					}
					time.AfterFunc(time.Duration(n)*time.Second, func() { s.Describe(n, func(d *modelv1.NodeDescription) { d.UnlockKeySave = saved }) })
				}
				r := s.RunLine(line)
				if fails {
					check(s.T, r, 4, "SKEPKEY-1-", "can stay locked after a restart: dev03: "+fault, "ctl swarm unlock-key --check")
				} else if r.Code != 0 || r.Took < 3*time.Second || r.Took > 5*time.Second {
					s.Errorf("%s: got %v, want a success when the last manager has saved the key", line, r)
				}
			})
		}
	}
}

func TestTheCheckFailsIfAnUnlockCommandPrintsAnOutdatedKey(t *testing.T) {
	clitest.InSwarm(t, clitest.Config{Managers: 3}, func(s *clitest.Swarm) {
		s.Ctl("swarm update --autolock")
		s.Describe(2, func(d *modelv1.NodeDescription) {
			d.UnlockKeySave = &modelv1.UnlockKeySave{Fault: "it prints another key"}
		})
		s.Ctl("swarm unlock-key --rotate") // the operator stores the key afterwards
		editCluster(s, func(c *modelv1.Cluster) {
			c.KeyHolders = nil
			for m := range s.Snapshot().Members() {
				c.KeyHolders = append(c.KeyHolders, &modelv1.KeyHolder{Node: m.GetNode(), Locked: c.GetUnlockNumber()})
			}
		})
		s.Want("swarm unlock-key --check", 4, "dev02: it prints another key", "where their unlock command reads it")
		s.Describe(2, func(d *modelv1.NodeDescription) { d.UnlockKeySave = nil })
		s.Want("swarm unlock-key --check", 0)
	})
}
