package session

import (
	"context"
	"errors"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

// checkDuring calls do after each step until d has passed.
func checkDuring(d, step time.Duration, do func()) {
	for began := time.Now(); time.Since(began) < d; time.Sleep(step) {
		synctest.Wait()
		do()
	}
}

func TestRenewalReplacesStreamWithoutGap(t *testing.T) {
	withFixture(t, 3, func(t *testing.T, f *fixture) {
		for _, m := range f.managers {
			m.set(func() { m.noCommit = true })
		}
		f.start(t)
		task := id.New()
		f.Report(task, state(taskstate.Running))
		m := f.current(t)
		for n := 2; n <= 4; n++ {
			f.Renewed()
			overlapped := false
			checkDuring(time.Second, time.Millisecond, func() {
				if st := f.Status(); st.Manager != m.entry || !st.Confirmed {
					t.Fatalf("session with %v, confirmed %v; want the same manager, always confirmed", st.Manager, st.Confirmed)
				}
				overlapped = overlapped || m.connected() == 2
			})
			opens := m.openings()
			if len(opens) != n || opens[n-1].GetSession() <= opens[n-2].GetSession() {
				t.Errorf("after %d renewals: sessions %v, want one more per renewal, with a greater number", n-1, opens)
			}
			if m.connected() != 1 {
				t.Errorf("%d sessions are open a second after a renewal, want only the new one", m.connected())
			}
		}
		again := 0
		for _, msg := range m.messages() {
			if msg.GetOpen() != nil && len(msg.GetReports().GetReports()) == 1 {
				again++
			}
		}
		if again != 3 {
			t.Errorf("%d sessions started with the uncommitted state, want the three new ones", again)
		}
		time.Sleep(10 * time.Minute)
		synctest.Wait()
		if n := len(m.openings()); n != 4 {
			t.Errorf("%d sessions were opened, want none without a renewal", n)
		}
	})
}

func TestFailedRenewalKeepsOldStream(t *testing.T) {
	for name, tt := range map[string]struct{ fail, mend func(*manager) }{
		"no connection": {func(m *manager) { m.unreachable = true }, func(m *manager) { m.unreachable = false }},
		"no welcome": {
			func(m *manager) { m.end = &dispatchv1.SessionEnd{Reason: dispatchv1.SessionEnd_REASON_BEHIND} },
			func(m *manager) { m.end = nil },
		},
		"no confirmed heartbeat": {func(m *manager) { m.upTo = 1 }, func(m *manager) { m.upTo = 0 }},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, 2, func(t *testing.T, f *fixture) {
				f.start(t)
				m := f.current(t)
				m.set(func() { tt.fail(m) })
				f.Renewed()
				began := time.Now()
				checkDuring(time.Minute, 20*time.Millisecond, func() {
					if st := f.Status(); st.Manager != m.entry || !st.Confirmed {
						t.Fatalf("after %v: session with %v, confirmed %v; want the old one, confirmed", time.Since(began), st.Manager, st.Confirmed)
					}
				})
				if n := len(m.openings()); name != "no connection" && (n < 5 || n > 60) {
					t.Errorf("another session was tried %d times in a minute, want 4 to 59", n-1)
				}
				m.set(func() { tt.mend(m) })
				within(t, backoff.Max+helloTimeouts.Max+time.Second, "the new session alone", func() bool {
					f.Client.mu.Lock()
					fresh := f.main.certificate == f.renewals
					f.Client.mu.Unlock()
					return fresh && m.connected() == 1 && f.Status().Confirmed
				})
			})
		})
	}
}

// TestARenewalSoonAfterALossPausesBetweenAttempts renews the certificate while the client still has managers left that
// it would have tried without a pause.
func TestARenewalSoonAfterALossPausesBetweenAttempts(t *testing.T) {
	withFixture(t, 3, func(t *testing.T, f *fixture) {
		f.start(t)
		lost := f.current(t)
		for _, m := range f.managers {
			m.set(func() { m.noConfirm = true })
		}
		lost.kill()
		within(t, time.Second, "a session with another manager", func() bool { st := f.Status(); return st.Manager != nil && st.Manager != lost.entry })
		m := f.current(t)
		m.set(func() { m.end = &dispatchv1.SessionEnd{Reason: dispatchv1.SessionEnd_REASON_BEHIND} })
		f.Renewed()
		time.Sleep(2 * time.Second)
		if n := len(m.openings()); n < 4 || n > 10 {
			t.Errorf("another session was tried %d times in two seconds, want 3 to 9", n-1)
		}
	})
}

func TestMessagesOfReplacedStreamAreIgnored(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		ctx, left := context.WithCancel(t.Context())
		ms := f.newStream(f.managers[0].entry, left)
		order := &dispatchv1.SessionResponse{Assignments: &dispatchv1.Assignments{Index: 5, Complete: true}, Desired: &dispatchv1.DesiredNodeState{}}
		if err := ms.handle(ctx, order); err != nil || len(f.worker.appliedSets()) != 1 {
			t.Errorf("%v, %d messages applied; want the one of the current stream", err, len(f.worker.appliedSets()))
		}
		left()
		if err := ms.handle(ctx, order); !errors.Is(err, context.Canceled) || len(f.worker.appliedSets()) != 1 || len(f.desiredStates()) != 1 {
			t.Errorf("%v, %d messages applied; want none of a replaced stream", err, len(f.worker.appliedSets()))
		}
	})
}

// A manager ends the stream of the old certificate when its root is no longer trusted.
func TestRefusalOfReplacedCertificateIsNotReported(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.start(t)
		m := f.current(t)
		var old []dispatchv1.Dispatch_SessionServer
		m.set(func() {
			old = slices.Collect(maps.Keys(m.sessions))
			m.slow = time.Second // the old stream ends before the new one is welcomed
		})
		f.Renewed()
		synctest.Wait()
		end := &dispatchv1.SessionEnd{Reason: dispatchv1.SessionEnd_REASON_REVOKED, Message: "its root was rotated"}
		for _, stream := range old {
			if err := stream.Send(&dispatchv1.SessionResponse{End: end}); err != nil {
				t.Error(err)
			}
		}
		within(t, 5*time.Second, "a session with the new certificate", func() bool { return len(m.openings()) == 2 && f.Status().Confirmed })
		if got := f.revocations(); len(old) != 1 || len(got) != 0 {
			t.Errorf("OnRevoked received %q after the end of %d old streams, want no call after the end of one", got, len(old))
		}
	})
}
