package dispatch

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestANodeIsReadyThroughoutWhileItsSessionIsReplaced(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, leader, follower *manager) {
		for n, at := range []*manager{leader, follower} {
			from := uint64(10 * n)
			old := at.open(ctx, t, 1, opening(from+1))
			old.until("a confirmed heartbeat", func(m *dispatchv1.SessionResponse) bool { return m.GetHeartbeat() == 1 })
			for next := from + 2; next < from+5; next++ {
				fresh := at.open(ctx, t, 1, opening(next))
				fresh.until("a confirmed heartbeat", func(m *dispatchv1.SessionResponse) bool { return m.GetHeartbeat() == 1 })
				old.until("the end", func(m *dispatchv1.SessionResponse) bool {
					return m.GetEnd().GetReason() == dispatchv1.SessionEnd_REASON_REPLACED
				})
				time.Sleep(time.Second)
				old = fresh
			}
			synctest.Wait()
			if len(r.statuses) == 0 || r.statuses[len(r.statuses)-1].GetSession() != from+4 {
				t.Errorf("statuses %v, want session %d last", r.statuses, from+4)
			}
			for _, s := range r.statuses {
				if s.GetState() != ready {
					t.Errorf("state = %v in session %d, want READY", s.GetState(), s.GetSession())
				}
			}
			old.drop()
			synctest.Wait()
			r.statuses = nil
		}
	})
}

func TestALeaderLearnsThatAHostShutsDown(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, _, follower *manager) {
		a := follower.open(ctx, t, 1, opening(1))
		a.until("a confirmed heartbeat", func(m *dispatchv1.SessionResponse) bool { return m.GetHeartbeat() == 1 })
		if err := a.Send(&dispatchv1.SessionRequest{Stopping: true}); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		s := r.Snapshot().Node(nodeN(1)).GetStatus()
		if s.GetState() != ready || s.GetFarewell() != modelv1.Farewell_FAREWELL_HOST_DOWN {
			t.Errorf("status %v, want READY and an announced shutdown", s)
		}
	})
}

// nextLivenessOf returns the next liveness message of node 1 to the leader, or nil.
func nextLivenessOf(s *sessions) *dispatchv1.Liveness {
	req := s.nextReport(time.Now())
	if req == nil {
		return nil
	}
	return req.GetLiveness()[0]
}

// confirmHeartbeat handles the leader's confirmation of a heartbeat.
func confirmHeartbeat(s *sessions, session, beat uint64) {
	s.handleResponse(&dispatchv1.RelayResponse{Acks: []*dispatchv1.HeartbeatAck{{Node: nodeN(1).Bytes(), Session: session, Heartbeat: beat}}})
}

func beginSession(t *testing.T, s *sessions, counter uint64) *session {
	t.Helper()
	sess := &session{node: nodeN(1), boot: []byte("boot"), counter: counter, heartbeat: 1, heartbeatAt: time.Now(), wake: make(chan struct{}, 1)}
	if why := s.begin(sess); why != "" {
		t.Fatalf("session %d: %s", counter, why)
	}
	return sess
}

func TestThePreviousSessionContinuesIfItsReplacementFails(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSessions()
		old := beginSession(t, s, 1)
		nextLivenessOf(s)
		confirmHeartbeat(s, 1, 1)
		for next := uint64(2); next < 5; next++ {
			sess := beginSession(t, s, next)
			s.heartbeat(old, &dispatchv1.SessionRequest{Heartbeat: next}, maxHeartbeatDelay, time.Now())
			if l := nextLivenessOf(s); l.GetSession() != next || l.GetHeartbeat() != 1 {
				t.Errorf("message to the leader = %v, want only session %d", l, next)
			}
			if old.ended != nil {
				t.Fatalf("the previous session was ended before session %d was confirmed: %v", next, old.ended)
			}
			if next == 3 { // the next session starts before this one fails
				sess = beginSession(t, s, 30)
				s.finish(sess, time.Now())
			} else {
				s.finish(sess, time.Now())
			}
			liveness := nextLivenessOf(s)
			if want := max(next, sess.counter); liveness.GetEnded() || liveness.GetSession() != want || liveness.GetHeartbeat() != next {
				t.Errorf("after session %d failed the message to the leader = %v, want heartbeat %d of the previous session as session %d", next, liveness, next, want)
			}
			confirmHeartbeat(s, liveness.GetSession(), liveness.GetHeartbeat())
			if old.confirmed != next {
				t.Errorf("confirmed heartbeat of the previous session = %d, want %d", old.confirmed, next)
			}
			if next == 3 {
				break
			}
		}
		s.finish(old, time.Now())
		if l := nextLivenessOf(s); !l.GetEnded() || l.GetSession() != 30 {
			t.Errorf("last message to the leader = %v, want the end of session 30", l)
		}
	})
}

func TestTheStopAnnouncementOfAReplacedSessionIsReported(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSessions()
		old := beginSession(t, s, 1)
		sess := beginSession(t, s, 2)
		nextLivenessOf(s)
		s.announceStop(old, modelv1.Farewell_FAREWELL_RESTARTING, time.Now())
		s.finish(old, time.Now())
		if l := nextLivenessOf(s); l != nil {
			t.Errorf("message to the leader about a replaced session = %v, want none", l)
		}
		s.finish(sess, time.Now())
		if l := nextLivenessOf(s); !l.GetEnded() || l.GetSession() != 2 || l.GetFarewell() != modelv1.Farewell_FAREWELL_RESTARTING {
			t.Errorf("message to the leader = %v, want the end of session 2 and a restarting node", l)
		}
	})
}

func TestASessionOfANewBootEndsAllEarlierOnes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSessions()
		first, second := beginSession(t, s, 1), beginSession(t, s, 2)
		sess := &session{node: nodeN(1), boot: []byte("another"), counter: 1, wake: make(chan struct{}, 1)}
		if why := s.begin(sess); why != "" || first.ended == nil || second.ended == nil || sess.previous != nil {
			t.Errorf("%q; the sessions of the previous boot ended with %v and %v, want both replaced", why, first.ended, second.ended)
		}
	})
}

// TestHeartbeatsAreBatchedForTheLeader checks that heartbeats wait at most a quarter of a
// second.
func TestHeartbeatsAreBatchedForTheLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSessions()
		a := beginSession(t, s, 1)
		b := &session{node: nodeN(2), counter: 1, slots: make(chan struct{}, maxPendingBatches), wake: make(chan struct{}, 1)}
		if why := s.begin(b); why != "" {
			t.Fatal(why)
		}
		<-s.wake
		s.nextReport(time.Now())
		s.heartbeat(a, &dispatchv1.SessionRequest{Heartbeat: 2}, maxHeartbeatDelay, time.Now())
		time.Sleep(maxHeartbeatDelay / 2)
		s.heartbeat(b, &dispatchv1.SessionRequest{Heartbeat: 2}, maxHeartbeatDelay, time.Now())
		synctest.Wait()
		select {
		case <-s.wake:
			t.Fatal("the first heartbeat was sent without a delay")
		default:
		}
		time.Sleep(maxHeartbeatDelay / 2)
		synctest.Wait()
		<-s.wake
		if req := s.nextReport(time.Now()); len(req.GetLiveness()) != 2 {
			t.Errorf("message to the leader = %v, want both heartbeats", req)
		}
	})
}
