package session

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func state(s modelv1.TaskState) *modelv1.TaskStatus { return &modelv1.TaskStatus{State: s} }

func TestSessionIsOpenedAndConfirmed(t *testing.T) {
	withFixture(t, 3, func(t *testing.T, f *fixture) {
		f.Describe(&modelv1.NodeDescription{Hostname: "h"})
		f.start(t)
		m := f.current(t)
		if !f.Status().Confirmed {
			t.Error("the session is not confirmed")
		}
		if got := m.messages()[0]; got.GetOpen().GetSession() != 1 || got.GetHeartbeat() != 1 || got.GetDescription().GetHostname() != "h" {
			t.Errorf("first message %v, want the opening of session 1, heartbeat 1 and the description", got)
		}
		f.Describe(&modelv1.NodeDescription{Hostname: "g"})
		synctest.Wait()
		if got := m.messages()[len(m.messages())-1].GetDescription().GetHostname(); got != "g" || f.Status().Description.GetHostname() != got {
			t.Errorf("description %q was sent last, and the status has %v; want g", got, f.Status().Description)
		}
		time.Sleep(5 * time.Minute)
		synctest.Wait()
		if n := m.connected(); n != 1 || !f.Status().Confirmed || len(m.openings()) != 1 {
			t.Errorf("after five minutes %d sessions, %d opened, confirmed %v; want only the first, confirmed", n, len(m.openings()), f.Status().Confirmed)
		}
	})
}

// heartbeatStream is the sending half of a stream.
type heartbeatStream struct {
	stream
	sent func(*dispatchv1.SessionRequest)
}

func (s heartbeatStream) Send(m *dispatchv1.SessionRequest) error {
	s.sent(m)
	return nil
}

// TestHeartbeatPeriodStartsWithLastAnswer checks that a heartbeat follows the previous
// answer by one period, so that nodes answered together send together. Without an answer
// the client still sends it.
func TestHeartbeatPeriodStartsWithLastAnswer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		at := func() time.Duration { return time.Since(began) }
		str := &managerStream{client: &Client{events: make(chan event, 100), outbox: newOutbox()}, heartbeats: newHeartbeats(),
			periodReset: make(chan struct{}, 1), wake: make(chan struct{}, 1), farewell: make(chan modelv1.Farewell)}
		str.heartbeats.set(2*time.Second, 10*time.Second, time.Now())
		var sent []time.Duration
		s := heartbeatStream{sent: func(m *dispatchv1.SessionRequest) {
			sent = append(sent, at())
			if n := m.GetHeartbeat(); n <= 3 {
				time.AfterFunc(90*time.Millisecond, func() {
					if str.heartbeats.confirm(n) && str.heartbeats.allConfirmed() {
						str.resetPeriod()
					}
				})
			}
		}}
		ctx, stop := context.WithTimeout(t.Context(), 12*time.Second)
		defer stop()
		if err := str.send(ctx, s, &dispatchv1.Open{}); err != nil {
			t.Fatal(err)
		}
		ms := time.Millisecond
		want := []time.Duration{0, 2090 * ms, 4180 * ms, 6270 * ms, 8270 * ms, 10270 * ms}
		if !slices.Equal(sent, want) {
			t.Errorf("heartbeats at %v, want %v", sent, want)
		}
	})
}

func TestKilledManagerIsReplacedAtOnce(t *testing.T) {
	withFixture(t, 3, func(t *testing.T, f *fixture) {
		f.start(t)
		for range 2 {
			was := f.current(t)
			was.kill()
			took := within(t, time.Second, "another session", func() bool {
				st := f.Status()
				return st.Manager != nil && st.Manager != was.entry && st.Confirmed
			})
			if took > 200*time.Millisecond {
				t.Errorf("another session was confirmed after %v, want at most 200ms", took)
			}
			if now := f.current(t); now.openings()[0].GetSession() <= was.openings()[0].GetSession() {
				t.Errorf("session %d follows %d, want a greater one", now.openings()[0].GetSession(), was.openings()[0].GetSession())
			}
		}
	})
}

func TestUnreachableManagerCostsOneTimeout(t *testing.T) {
	withFixture(t, 2, func(t *testing.T, f *fixture) {
		f.managers[0].set(func() { f.managers[0].unreachable = true })
		f.start(t)
		within(t, helloTimeouts.First+100*time.Millisecond, "a session with the other manager", func() bool { return f.managers[1].connected() == 1 })
	})
}

func TestSlowManagerGetsLongerTimeout(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.managers[0].set(func() { f.managers[0].slow = 20 * time.Second })
		f.start(t)
		within(t, 2*time.Minute, "a session", func() bool { return f.Status().Confirmed })
	})
}

func TestClientReconnectsAfterAllManagersWereDown(t *testing.T) {
	withFixture(t, 2, func(t *testing.T, f *fixture) {
		f.start(t)
		for _, m := range f.managers {
			m.kill()
		}
		time.Sleep(time.Minute)
		f.managers[1].start(t)
		within(t, backoff.Max+helloTimeouts.First, "a session", func() bool { return f.Status().Confirmed })
	})
}

// TestStartupFailuresAreNotLogged checks that the client logs no warning while the
// first manager of a cluster is not yet elected.
func TestStartupFailuresAreNotLogged(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		m := f.managers[0]
		away := errgrpc.ToGRPC(fmt.Errorf("this manager is out of contact: %w", errdefs.ErrUnavailable))
		m.set(func() { m.refusal = away })
		f.start(t)
		time.Sleep(3 * backoff.First / 2) // at least one more attempt
		m.set(func() { m.refusal = nil })
		within(t, time.Second, "a session", func() bool { return f.Status().Confirmed })
		synctest.Wait()
		if log := f.log.String(); strings.Contains(log, "no session") || len(m.openings()) < 2 {
			t.Errorf("%d attempts, want at least 2 and no log record about the session:\n%s", len(m.openings()), log)
		}
	})
}

func TestLostSessionIsLoggedOncePerManager(t *testing.T) {
	withFixture(t, 2, func(t *testing.T, f *fixture) {
		away := errgrpc.ToGRPC(fmt.Errorf("this manager is out of contact: %w", errdefs.ErrUnavailable))
		for _, m := range f.managers {
			m.set(func() { m.refusal = away })
		}
		f.start(t)
		time.Sleep(time.Minute)
		synctest.Wait()
		if n := strings.Count(f.log.String(), "no session with a manager"); n != 2 {
			t.Errorf("%d log records without a session at the start, want 2:\n%s", n, f.log.String())
		}
		for _, m := range f.managers {
			m.set(func() { m.refusal = nil })
		}
		within(t, 5*time.Second, "a session", func() bool { return f.Status().Confirmed })
		synctest.Wait()
		f.log.Reset()
		for _, m := range f.managers {
			m.set(func() { m.refusal = away })
		}
		for _, m := range f.managers {
			m.kill()
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		if n := strings.Count(f.log.String(), "no session with a manager"); n < 1 || n > 3 {
			t.Errorf("%d log records after the loss of all managers, want 1 to 3:\n%s", n, f.log.String())
		}
	})
}

func TestStatusReportsDisconnectedTimeAndError(t *testing.T) {
	withFixture(t, 2, func(t *testing.T, f *fixture) {
		f.start(t)
		f.current(t)
		time.Sleep(time.Minute)
		began := time.Now()
		for _, m := range f.managers {
			m.kill()
		}
		synctest.Wait()
		if alone := f.Status().Disconnected; alone.Err != nil {
			t.Errorf("before the other managers were tried: error %v, want none", alone.Err)
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		alone := f.Status().Disconnected
		if alone.Err == nil || !alone.Since.Equal(began) || !strings.Contains(alone.Err.Error(), f.managers[0].entry.GetAddress()) &&
			!strings.Contains(alone.Err.Error(), f.managers[1].entry.GetAddress()) {
			t.Errorf("status: error %v since %v, want the address of a manager and %v", alone.Err, alone.Since, began)
		}
		f.managers[0].start(t)
		within(t, backoff.Max+helloTimeouts.First, "a session", func() bool { return f.Status().Confirmed })
		if alone := f.Status().Disconnected; alone.Err != nil {
			t.Errorf("with a session: error %v, want none", alone.Err)
		}
	})
}

func TestReportsAreResentUntilCommitted(t *testing.T) {
	withFixture(t, 2, func(t *testing.T, f *fixture) {
		for _, m := range f.managers {
			m.set(func() { m.noCommit = true })
		}
		f.start(t)
		a, b := id.New(), id.New()
		f.Report(a, state(taskstate.Running))
		f.Report(b, state(taskstate.Running))
		synctest.Wait()
		f.Report(b, state(taskstate.Failed))
		first := f.current(t)
		if got := first.reported(); got[a] != taskstate.Running || got[b] != taskstate.Failed {
			t.Fatalf("the manager received states %v, want running and failed", got)
		}
		first.kill()
		within(t, time.Second, "another session", func() bool { return f.Status().Manager != nil && f.Status().Manager != first.entry })
		second := f.current(t)
		again := second.messages()[0].GetReports()
		if len(again.GetReports()) != 2 || second.messages()[0].GetOpen() == nil {
			t.Fatalf("the new session started with %v, want an opening message with both states", second.messages()[0])
		}
		if n := f.Status().Waiting; n != 2 || f.worker.acknowledged(a) != 0 || f.worker.acknowledged(b) != 0 {
			t.Errorf("%d unacknowledged states, want both", n)
		}
		second.set(func() { second.noCommit = false })
		f.Report(a, state(taskstate.Complete)) // its acknowledgement covers the earlier states
		synctest.Wait()
		if f.Status().Waiting != 0 || f.worker.acknowledged(a) != taskstate.Complete || f.worker.acknowledged(b) != taskstate.Failed {
			t.Errorf("%d unacknowledged states, acknowledged %v; want none, and the newest states acknowledged", f.Status().Waiting, f.worker.acknowledged(a))
		}
	})
}

func TestReportsAreBatched(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		const n = 3*batchReports + 1
		for range n {
			f.Report(id.New(), state(taskstate.Running))
		}
		f.start(t)
		m := f.current(t)
		if got := len(m.reported()); got != n || len(m.messages()) > 5 {
			t.Errorf("%d states in %d messages, want %d in 4 or 5", got, len(m.messages()), n)
		}
		if f.Status().Waiting != 0 {
			t.Errorf("%d unacknowledged states, want none", f.Status().Waiting)
		}
	})
}

func TestUnconfirmedHeartbeatsSwitchManager(t *testing.T) {
	withFixture(t, 2, func(t *testing.T, f *fixture) {
		f.start(t)
		old := f.current(t)
		old.set(func() { old.noConfirm = true })
		// The client sends a heartbeat every 2s and tries another manager after 4s, a
		// third of the lease.
		within(t, 7*time.Second, "the other manager", func() bool { return f.Status().Manager != old.entry && f.Status().Confirmed })
		if n := old.connected(); n != 0 {
			t.Errorf("the old stream is still open after the switch")
		}
	})
}

// TestADeadConnectionIsReplacedWithinTheLease: a firewall forgets the connection, or the host gets another address. After
// a whole lease, the leader replaces all tasks of the node.
func TestADeadConnectionIsReplacedWithinTheLease(t *testing.T) {
	for managers, name := range map[int]string{1: "the only manager", 2: "the only manager that answers"} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, managers, func(t *testing.T, f *fixture) {
				f.start(t)
				m := f.current(t)
				for _, other := range f.managers {
					if other != m {
						other.set(func() { other.unreachable = true })
					}
				}
				m.set(func() { m.from = m.opens[0].GetSession() + 1 })
				within(t, 10*time.Second, "another session, which is confirmed; the lease is 12 s", func() bool {
					return len(m.openings()) > 1 && f.Status().Confirmed && m.connected() == 1
				})
			})
		})
	}
}

func TestOldStreamIsKeptUntilNewOneIsConfirmed(t *testing.T) {
	withFixture(t, 3, func(t *testing.T, f *fixture) {
		for _, m := range f.managers {
			m.set(func() { m.noConfirm = true })
		}
		f.start(t)
		old := f.current(t)
		time.Sleep(time.Minute)
		if got := f.current(t); got != old || old.connected() != 1 {
			t.Fatalf("the client replaced the old stream by another unconfirmed one")
		}
		old.set(func() { old.noConfirm = false })
		time.Sleep(4 * time.Second)
		if got := f.current(t); got != old || !f.Status().Confirmed {
			t.Error("the old stream was confirmed, but the client replaced it")
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		for _, m := range f.managers {
			if m != old && m.connected() != 0 {
				t.Error("a second stream is open after the first was confirmed")
			}
		}
	})
}

func TestClientLeavesManagerThatEndsSession(t *testing.T) {
	for _, reason := range []dispatchv1.SessionEnd_Reason{
		dispatchv1.SessionEnd_REASON_STOPPING, dispatchv1.SessionEnd_REASON_BEHIND,
		dispatchv1.SessionEnd_REASON_REPLACED, dispatchv1.SessionEnd_REASON_REVOKED,
	} {
		t.Run(reason.String(), func(t *testing.T) {
			withFixture(t, 2, func(t *testing.T, f *fixture) {
				f.managers[0].end = &dispatchv1.SessionEnd{Reason: reason, Message: "because"}
				f.start(t)
				within(t, time.Second, "the other manager", func() bool { return f.Status().Manager == f.managers[1].entry })
				time.Sleep(5 * time.Minute)
				f.managers[1].kill() // so that the client certainly dials the first one
				time.Sleep(time.Minute)
				synctest.Wait()
				if got := len(f.revocations()) > 0; got != (reason == dispatchv1.SessionEnd_REASON_REVOKED) {
					t.Errorf("OnRevoked received %q, want a call only for REVOKED", f.revocations())
				}
				if n := len(f.managers[0].openings()); n > 90 {
					t.Errorf("%d sessions opened with this manager, want at most 90", n)
				}
			})
		})
	}
}

func TestRefusedNodeReportsItAndRetries(t *testing.T) {
	withFixture(t, 2, func(t *testing.T, f *fixture) {
		for _, m := range f.managers {
			m.set(func() { m.refusal = errgrpc.ToGRPC(fmt.Errorf("node x was removed: %w", errdefs.ErrPermissionDenied)) })
		}
		f.start(t)
		time.Sleep(time.Minute)
		synctest.Wait()
		if got := f.revocations(); len(got) == 0 || !strings.Contains(got[0], "node x was removed") {
			t.Errorf("OnRevoked received %q, want the manager's error", got)
		}
		f.managers[0].set(func() { f.managers[0].refusal = nil })
		within(t, 5*time.Second, "a session", func() bool { return f.Status().Confirmed })
	})
}

func TestIncrementsAreAppliedAfterCompleteSet(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		m := f.managers[0]
		m.first = []*dispatchv1.SessionResponse{
			{Assignments: &dispatchv1.Assignments{History: history.Bytes(), Index: 5, Complete: true}},
			{Assignments: &dispatchv1.Assignments{History: history.Bytes(), Index: 6}, Desired: &dispatchv1.DesiredNodeState{Renew: true}},
		}
		f.start(t)
		if w := f.desiredStates(); len(f.worker.appliedSets()) != 2 || len(w) != 1 || !w[0].GetRenew() {
			t.Fatalf("applied %v, desired states %v; want two messages and Renew", f.worker.appliedSets(), w)
		}
		m.kill()
		synctest.Wait()
		m.start(t)
		within(t, 3*time.Second, "a session", func() bool { return len(m.openings()) > 1 })
		if got := m.openings()[1]; got.GetIndex() != 6 || string(got.GetHistory()) != string(history.Bytes()) {
			t.Errorf("the next session opened with %v, want index 6 of the history", got)
		}
	})
}

func TestIncrementBeforeCompleteSetIsRejected(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		f.managers[0].first = []*dispatchv1.SessionResponse{
			{Assignments: &dispatchv1.Assignments{History: history.Bytes(), Index: 6}},
		}
		f.start(t)
		if len(f.worker.appliedSets()) != 0 {
			t.Errorf("applied %v, want nothing", f.worker.appliedSets())
		}
	})
}

func TestClientLeavesManagerWithRejectedAssignments(t *testing.T) {
	withFixture(t, 2, func(t *testing.T, f *fixture) {
		bad := f.managers[0]
		bad.first = []*dispatchv1.SessionResponse{
			{Assignments: &dispatchv1.Assignments{History: history.Bytes(), Index: 6, Complete: true}},
		}
		f.worker.refuse = errors.New("behind")
		f.start(t)
		within(t, 5*time.Second, "the other manager", func() bool {
			return f.Status().Manager == f.managers[1].entry && bad.connected() == 0
		})
	})
}

func TestNewerManagerListIsUsed(t *testing.T) {
	withFixture(t, 2, func(t *testing.T, f *fixture) {
		full := f.worker.managers
		f.worker.managers = &cav1.ManagerList{Index: 1, History: history.Bytes(), Managers: full.Managers[:1]}
		f.managers[0].list = &cav1.ManagerList{Index: 2, History: history.Bytes(), Managers: full.Managers}
		f.start(t)
		f.current(t).kill()
		within(t, time.Second, "the manager of the newer list", func() bool { return f.Status().Manager.GetAddress() == "b" })
	})
}

func TestNamedManagersAreDialledUntilNewerList(t *testing.T) {
	withFixture(t, 3, func(t *testing.T, f *fixture) {
		full := f.worker.managers
		f.worker.managers = &cav1.ManagerList{Index: 1, History: history.Bytes(), Managers: full.Managers[:1]}
		f.named = []*cav1.Manager{full.Managers[0], full.Managers[1]}
		f.managers[0].kill() // the only one on the list
		f.managers[1].list = &cav1.ManagerList{Index: 2, History: history.Bytes(), Managers: full.Managers[2:]}
		f.start(t)
		within(t, time.Second, "the manager that was named", func() bool { return f.Status().Manager.GetAddress() == "b" })
		if got := f.candidates(); len(got) != 1 || got[0].GetAddress() != "c" {
			t.Errorf("candidates %v, want only the managers of the list", got)
		}
		f.managers[1].kill()
		within(t, time.Second, "the manager of the list", func() bool { return f.Status().Manager.GetAddress() == "c" })
	})
}
