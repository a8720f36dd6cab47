package dispatch

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const restarting = modelv1.Farewell_FAREWELL_RESTARTING

// announceStop sends an announcement as an agent does, which then reads until the stream ends.
func (a *agent) announceStop(why modelv1.Farewell) {
	a.t.Helper()
	if err := a.Send(&dispatchv1.SessionRequest{Farewell: why}); err != nil {
		a.t.Fatal(err)
	}
	if err := a.CloseSend(); err != nil {
		a.t.Fatal(err)
	}
}

// TestAStopAnnouncementSurvivesALeaderFailureBeforeItsCommit checks that the manager sends the
// announcement to the next leader, and acknowledges it when that leader has committed it.
func TestAStopAnnouncementSurvivesALeaderFailureBeforeItsCommit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		defer synctest.Wait()
		defer stop()
		r := newReplica(t)
		m := startManager(ctx, t, r, 2, &fakeRaft{self: true, leader: nodeN(2)})
		commits := m.cfg.Commit
		lead := func() (end func()) {
			ctx, stop := context.WithCancel(ctx)
			over := make(chan struct{})
			go func() { _ = m.Lead(ctx); close(over) }()
			return func() { stop(); <-over }
		}
		end := lead()
		a := m.open(ctx, t, 1, opening(1))
		a.until("a confirmed heartbeat", func(m *dispatchv1.SessionResponse) bool { return m.GetHeartbeat() == 1 })
		end()
		m.cfg.Commit = func(ctx context.Context, _ []*logv1.Unit) error { <-ctx.Done(); return ctx.Err() }
		end = lead()
		a.announceStop(restarting)
		time.Sleep(time.Second)
		end()
		if s := r.Snapshot().Node(nodeN(1)).GetStatus(); s.GetFarewell() != 0 {
			t.Fatalf("status %v, want no stop announcement without a commit", s)
		}
		m.cfg.Commit = commits
		end = lead()
		a.until("the acknowledgement", func(m *dispatchv1.SessionResponse) bool { return m.GetFarewellCommitted() })
		if s := r.Snapshot().Node(nodeN(1)).GetStatus(); s.GetState() != unknown || s.GetFarewell() != restarting {
			t.Errorf("status after the acknowledgement = %v, want UNKNOWN and a restarting daemon", s)
		}
		if _, err := a.Recv(); !errors.Is(err, io.EOF) {
			t.Errorf("receive after the acknowledgement: %v, want io.EOF", err)
		}
		end()
	})
}

// TestAStopAnnouncementIsAcknowledgedByAnyManager also checks an agent that does not close its
// side of the stream.
func TestAStopAnnouncementIsAcknowledgedByAnyManager(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, _, follower *manager) {
		a := follower.open(ctx, t, 1, opening(1))
		a.until("a confirmed heartbeat", func(m *dispatchv1.SessionResponse) bool { return m.GetHeartbeat() == 1 })
		if err := a.Send(&dispatchv1.SessionRequest{Farewell: modelv1.Farewell_FAREWELL_HOST_DOWN}); err != nil {
			t.Fatal(err)
		}
		a.until("the acknowledgement", func(m *dispatchv1.SessionResponse) bool { return m.GetFarewellCommitted() })
		if s := r.Snapshot().Node(nodeN(1)).GetStatus(); s.GetState() != down {
			t.Errorf("status %v, want DOWN", s)
		}
		if n := len(follower.sessions.announcements); n != 0 {
			t.Errorf("%d stop announcements are kept after the acknowledgement, want 0", n)
		}
	})
}

// TestAnUncommittedStopAnnouncementExpires checks a leader of the first release,
// which never acknowledges announcements. The stream ends long before.
func TestAnUncommittedStopAnnouncementExpires(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		defer synctest.Wait()
		defer stop()
		m := startManager(ctx, t, newReplica(t), 2, &fakeRaft{})
		a := m.open(ctx, t, 1, opening(1))
		a.until("assignments", func(m *dispatchv1.SessionResponse) bool { return m.GetAssignments() != nil })
		began := time.Now()
		a.announceStop(restarting)
		got := a.until("the end", func(m *dispatchv1.SessionResponse) bool { return m.GetEnd() != nil })
		if took := time.Since(began); took != announcementTimeout || got.GetFarewellCommitted() {
			t.Errorf("after %v the agent received %v, want the end of its session after %v", took, got, announcementTimeout)
		}
		for _, tt := range []struct {
			after time.Duration
			want  int
		}{{announcementMaxAge - time.Second, 1}, {announcementMaxAge + time.Second, 0}} {
			time.Sleep(time.Until(began.Add(tt.after)))
			if got := m.sessions.fullReport(time.Now()).GetLiveness(); len(got) != tt.want {
				t.Errorf("after %v the message to a new leader is %v, want %d stop announcements", tt.after, got, tt.want)
			}
		}
	})
}

func TestANewSessionCancelsTheStopAnnouncement(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSessions()
		old := beginSession(t, s, 1)
		s.announceStop(old, restarting, time.Now())
		beginSession(t, s, 2)
		if got := s.fullReport(time.Now()).GetLiveness(); len(got) != 1 || got[0].GetEnded() || got[0].GetSession() != 2 {
			t.Errorf("message to a new leader = %v, want only the new session", got)
		}
		if old.ended == nil {
			t.Error("the stream of the previous daemon stays open")
		}
	})
}
