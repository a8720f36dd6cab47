package session

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/agent/exec"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// TestALeaseNeedsAppliedAssignments: before, the node may know only the tasks of an earlier history.
func TestALeaseNeedsAppliedAssignments(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		m := f.managers[0]
		m.set(func() {
			m.exclusive = &dispatchv1.ExclusiveLease{StopAfter: int64(time.Hour), KillAfter: int64(2 * time.Hour), Ended: 9}
		})
		leases := func() (got []exec.Lease) {
			synctest.Wait()
			f.record(func() { got = f.leases })
			return got
		}
		f.start(t)
		time.Sleep(10 * time.Second)
		if got := leases(); len(got) > 0 {
			t.Errorf("leases before any assignments = %v, want none", got)
		}
		m.set(func() {
			m.first = []*dispatchv1.SessionResponse{{Assignments: &dispatchv1.Assignments{History: history.Bytes(), Index: 1, Complete: true}}}
		})
		m.kill()
		m.start(t)
		within(t, 2*time.Minute, "a lease", func() bool { return len(leases()) > 0 })
		got, now := leases()[0], exec.Uptime()
		if got.Stop > now+time.Hour || got.Stop < now+time.Hour-time.Minute || got.Kill != got.Stop+time.Hour || got.Ended != 9 {
			t.Errorf("lease = %+v at uptime %v, want an hour and then another one", got, now)
		}
	})
}

func TestALeaseCountsFromTheSendTime(t *testing.T) {
	t.Parallel()
	h := newHeartbeats()
	before := exec.Uptime()
	h.next(time.Now())
	after := exec.Uptime()
	for exec.Uptime() == after { // until the clock advances
	}
	h.next(time.Now())
	h.confirm(1)
	if got := h.leaseStart(); got < before || got > after {
		t.Errorf("the lease starts at %v, want the time between %v and %v at which the confirmed heartbeat was sent", got, before, after)
	}
}

// TestALeaseNeverCountsFromALaterHeartbeat also when more heartbeats wait for their confirmation than the client stores.
func TestALeaseNeverCountsFromALaterHeartbeat(t *testing.T) {
	t.Parallel()
	h := newHeartbeats()
	for range maxUnconfirmed + 10 {
		h.next(time.Now())
	}
	h.confirm(100)
	sent := exec.Uptime()
	for exec.Uptime() == sent { // until the clock advances
	}
	h.next(time.Now())
	h.confirm(maxUnconfirmed + 10)
	if got := h.leaseStart(); got > sent {
		t.Errorf("the lease starts %v after the confirmed heartbeat was sent", got-sent)
	}
}
