package cli_test

import (
	"testing"

	"github.com/skep-project/skep/cli/clitest"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TestAResumedUpdateThatIsPausedAgainIsReported uses a swarm that pauses an update again
// as soon as it is resumed.
func TestAResumedUpdateThatIsPausedAgainIsReported(t *testing.T) {
	t.Parallel()
	for state, want := range map[modelv1.UpdateState]string{
		modelv1.UpdateState_UPDATE_STATE_PAUSED:          "service update paused: 1 task failed",
		modelv1.UpdateState_UPDATE_STATE_ROLLBACK_PAUSED: "service rollback paused: 1 task failed",
	} {
		s := clitest.ThreeManagers().AddPing()
		s.Services[0].Service.Update = &modelv1.UpdateStatus{State: state, Message: "1 task failed"}
		check(t, clitest.Run(t, s, "service", "update", "-q", "ping"), 1, "ping\n", want)
		check(t, clitest.Run(t, s, "service", "scale", "-q", "ping=3"), 0, "ping scaled to 3\n", "the update of service ping stays paused")
	}
}
