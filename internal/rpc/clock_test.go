package rpc

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/id"
)

// TestRefusalReportsClockDifference checks that the client compares its clock
// with the manager's.
func TestRefusalReportsClockDifference(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		manager := id.New()
		for off, want := range map[time.Duration]string{
			0:                    "it expired",
			4 * time.Second:      "it expired",
			3 * time.Hour:        "it expired; this host's clock is 3h0m0s behind the swarm's clock, according to manager " + manager.Short(),
			-90 * 24 * time.Hour: "it expired; this host's clock is 2160h0m0s ahead of the swarm's clock, according to manager " + manager.Short(),
		} {
			err := fromStatus(toStatus(RefuseWithClock(Errorf(errdefs.ErrUnauthenticated, "it expired"), "join again", manager, time.Now().Add(off))))
			hint := ClockHint
			if off.Abs() <= ClockTolerance {
				hint = "join again"
			}
			if !errdefs.IsUnauthorized(err) || err.Error() != want || HintOf(err) != hint {
				t.Errorf("%v off: %q with hint %q, want %q with %q", off, err, HintOf(err), want, hint)
			}
		}
	})
}
