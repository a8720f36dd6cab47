package session

import (
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TestTheManagersCanGiveALeaseForARestart: they answer the announcement with it.
func TestTheManagersCanGiveALeaseForARestart(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		m := f.managers[0]
		lease := func(grace time.Duration) {
			m.set(func() {
				m.exclusive = &dispatchv1.ExclusiveLease{StopAfter: int64(time.Hour), KillAfter: int64(time.Hour + grace)}
			})
		}
		lease(time.Second)
		m.set(func() {
			m.first = []*dispatchv1.SessionResponse{{Assignments: &dispatchv1.Assignments{History: history.Bytes(), Index: 1, Complete: true}}}
		})
		var last exec.Lease
		newest := func() time.Duration {
			f.record(func() {
				if len(f.leases) > 0 {
					last = f.leases[len(f.leases)-1]
				}
			})
			return last.Kill - last.Stop
		}
		f.start(t)
		within(t, time.Minute, "a lease", func() bool { return newest() == time.Second })
		lease(time.Minute)
		if err := f.AnnounceStop(t.Context(), modelv1.Farewell_FAREWELL_RESTARTING); err != nil {
			t.Fatal(err)
		}
		if got := newest(); got != time.Minute {
			t.Errorf("the newest lease has a grace period of %v, want that of the lease for the restart", got)
		}
	})
}
