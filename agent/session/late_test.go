package session

import (
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// An assigner sends assignments on the client's first stream.
type assigner struct {
	*fixture
	stream dispatchv1.Dispatch_SessionServer
	index  uint64
}

// startAssigner starts the client with one manager. Half of its lease is 6 seconds.
func startAssigner(t *testing.T, f *fixture) *assigner {
	t.Helper()
	m, as := f.managers[0], &assigner{fixture: f, index: 5}
	m.first = []*dispatchv1.SessionResponse{{Assignments: &dispatchv1.Assignments{History: history.Bytes(), Index: as.index, Complete: true}}}
	f.start(t)
	m.set(func() { as.stream = slices.Collect(maps.Keys(m.sessions))[0] })
	time.Sleep(21 * time.Second) // ends between two heartbeats
	return as
}

// confirm lets the manager confirm heartbeats, or not.
func (as *assigner) confirm(confirms bool) {
	m := as.managers[0]
	m.set(func() { m.noConfirm = !confirms })
}

// assign sends an increment, with the confirmation of a heartbeat unless that is 0. It checks whether the
// worker holds new tasks afterwards, and how often it did.
func (as *assigner) assign(t *testing.T, when string, heartbeat uint64, wantHeld bool, wantHolds int) {
	t.Helper()
	synctest.Wait()
	as.index++
	a := &dispatchv1.Assignments{History: history.Bytes(), Index: as.index}
	if err := as.stream.Send(&dispatchv1.SessionResponse{Assignments: a, Heartbeat: heartbeat}); err != nil {
		t.Fatal(err)
	}
	synctest.Wait()
	if sets := as.worker.appliedSets(); sets[len(sets)-1].GetIndex() != as.index {
		t.Errorf("%s: the worker did not get the assignments", when)
	}
	if held, holds := as.worker.heldTasks(); held != wantHeld || holds != wantHolds {
		t.Errorf("%s: new tasks are held: %v, for the %dth time; want %v, %d", when, held, holds, wantHeld, wantHolds)
	}
}

// TestLateAssignmentsWaitForAConfirmedHeartbeat: a connection that has delivered nothing for some time
// delivers what the manager has sent in the meantime.
func TestLateAssignmentsWaitForAConfirmedHeartbeat(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		as := startAssigner(t, f)
		as.assign(t, "all heartbeats confirmed", 0, false, 0)
		as.confirm(false)
		time.Sleep(4 * time.Second)
		as.assign(t, "before half of the lease", 0, false, 0)
		time.Sleep(10 * time.Second)
		as.assign(t, "after half of the lease", 0, true, 1)
		as.assign(t, "with the confirmation of an older heartbeat", 14, true, 1)
		as.confirm(true)
		within(t, 3*time.Second, "new tasks start after the next heartbeat", func() bool { held, _ := as.worker.heldTasks(); return !held })
	})
}

// TestLateAssignmentsSendAHeartbeat: otherwise new tasks would wait for the next period.
func TestLateAssignmentsSendAHeartbeat(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		as := startAssigner(t, f)
		as.confirm(false)
		time.Sleep(14 * time.Second)
		as.confirm(true)
		as.assign(t, "after half of the lease, with a leader that confirms at once", 0, false, 1)
	})
}

// TestNewerSessionOutlastsConfirmationOfOlderOne: a connection that survived an outage delivers old heartbeats,
// and the leader confirms them. But it counts only the newest session, so the client must not close that one.
func TestNewerSessionOutlastsConfirmationOfOlderOne(t *testing.T) {
	withFixture(t, 2, func(t *testing.T, f *fixture) {
		f.start(t)
		old, other := f.current(t), f.managers[0]
		if old == other {
			other = f.managers[1]
		}
		for _, m := range f.managers {
			m.set(func() { m.noConfirm = true })
		}
		within(t, 7*time.Second, "a session with the other manager", func() bool { return other.connected() == 1 })
		old.set(func() {
			for stream := range old.sessions {
				if err := stream.Send(&dispatchv1.SessionResponse{Heartbeat: old.received[len(old.received)-1].GetHeartbeat()}); err != nil {
					t.Error(err)
				}
			}
		})
		synctest.Wait()
		if f.current(t) != old || !f.Status().Confirmed {
			t.Fatal("the old session is not the confirmed one")
		}
		other.set(func() { other.noConfirm = false })
		within(t, 2*time.Second, "the newer session alone, after its next heartbeat", func() bool {
			return f.current(t) == other && f.Status().Confirmed && old.connected() == 0
		})
	})
}
