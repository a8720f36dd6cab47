package dispatch

import (
	"context"
	"testing"

	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAFaultOfTheLogDiskIsStoredAndIsNoCondition(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, _, follower *manager) {
		a := follower.open(ctx, t, 1, opening(1))
		report := func(f *modelv1.LogDiskFault) *modelv1.LogDiskFault {
			a.sendAndWait(&dispatchv1.SessionRequest{Conditions: &dispatchv1.NodeConditions{LogDiskFault: f}})
			status := r.Snapshot().Node(nodeN(1)).GetStatus()
			if len(status.GetConditions()) > 0 {
				t.Errorf("conditions %v, want none that keep tasks away", status.GetConditions())
			}
			return status.GetLogDiskFault()
		}
		hung := &modelv1.LogDiskFault{Cause: modelv1.LogDiskFault_CAUSE_HUNG, Directory: "/var/log/skep"}
		first := report(hung)
		if first.GetCause() != hung.GetCause() || first.GetDirectory() != hung.GetDirectory() || first.GetSince() == 0 {
			t.Errorf("got %v, want %v with a time", first, hung)
		}
		if got := report(&modelv1.LogDiskFault{Cause: 99, Since: 7}); got.GetCause() != modelv1.LogDiskFault_CAUSE_FAILING || got.GetSince() != first.GetSince() {
			t.Errorf("got %v for an unknown cause, want the general one since %d", got, first.GetSince())
		}
		if got := report(nil); got != nil {
			t.Errorf("got %v after the repair, want nothing", got)
		}
	})
}
