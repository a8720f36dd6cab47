package cli_test

import (
	"strings"
	"testing"

	clitest "github.com/skep-project/skep/cli/faketest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func TestACommandThatCreatesAnUnlockKeyWaitsUntilTheManagersHaveSavedIt(t *testing.T) {
	t.Parallel()
	const fault = "the save command has failed: exit status 1"
	for _, line := range []string{"swarm unlock-key --rotate", "swarm unlock-key --rotate -q", "swarm update --autolock"} {
		for _, fails := range []bool{false, true} {
			s, calls := clitest.ThreeManagers(), 0
			s.Cluster.Cluster.Spec.Autolock = strings.Contains(line, "--rotate")
			s.UnsavedKeys = func() []*controlv1.UnsavedUnlockKey {
				switch calls++; {
				case calls < 4:
					return []*controlv1.UnsavedUnlockKey{{Manager: "dev03"}}
				case fails:
					return []*controlv1.UnsavedUnlockKey{{Manager: "dev03", Fault: fault}}
				}
				return nil
			}
			r := clitest.Run(t, s, strings.Fields(line)...)
			if fails {
				check(t, r, 4, "SKEPKEY-1-", "can stay locked after a restart: dev03: "+fault, "ctl swarm unlock-key --check")
			} else if r.Code != 0 || calls != 4 {
				t.Errorf("%s: exit %d after %d questions, want 0 after 4\n%s", line, r.Code, calls, r.Err)
			}
		}
	}
}
