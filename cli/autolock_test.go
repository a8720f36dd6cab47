package cli_test

import (
	"testing"

	clitest "github.com/skep-project/skep/cli/faketest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func TestTurningAutolockOffNamesTheManagersThatStillNeedTheKey(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.Cluster.Cluster.Spec.Autolock = true
	s.Nodes[2].Manager.Reachability = controlv1.ManagerStatus_REACHABILITY_UNREACHABLE
	check(t, clitest.Run(t, s, "swarm", "update", "--autolock=false"), 0, "Swarm updated.\n", "ctl: warning: keep the unlock key", "once more: dev03\n")
	if r := clitest.Run(t, s, "swarm", "update", "--autolock=false"); r.Code != 0 || r.Err != "" {
		t.Errorf("without autolock before: got %+v, want no warning", r)
	}
}
