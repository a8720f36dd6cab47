package dispatch

import (
	"bytes"
	"context"
	"time"

	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// claimInterval is the time after which a manager repeats the claim of a machine that waits.
	claimInterval = leaseTick
	// claimTimeout limits that wait. The agent then opens another session.
	claimTimeout = 10 * time.Second
	// cloneClaimTimeout is the limit for a known clone. It is below the time for which an agent waits for a manager, so
	// that the clone learns why it is refused.
	cloneClaimTimeout = time.Second
)

// awaitIdentity waits until the machine of sess has the identity of its node, see identity.go. Meanwhile only the leader
// learns of the session: the agent gets nothing, its reports do not count, and the session of the holder continues. The
// result is nil, or the message with which the session ends.
func (s *Server) awaitIdentity(ctx context.Context, sess *session) *dispatchv1.SessionEnd {
	status := func() *modelv1.NodeStatus { return s.cfg.Store.Snapshot().Node(sess.node).GetStatus() }
	if !isClaim(status(), sess.boot) {
		return nil
	}
	w := s.cfg.Store.Watch(store.Key{Kind: store.KindNode, ID: sess.node})
	defer w.Close()
	repeat := time.NewTicker(claimInterval)
	defer repeat.Stop()
	defer s.sessions.withdrawClaim(sess)
	s.sessions.claim(sess, time.Now())
	for began := time.Now(); ; {
		w.Take() // the changes do not matter
		switch now, waited := status(), time.Since(began); {
		case !isClaim(now, sess.boot):
			return nil
		case bytes.Equal(now.GetTwinBoot(), sess.boot) && waited >= cloneClaimTimeout:
			return &dispatchv1.SessionEnd{Reason: dispatchv1.SessionEnd_REASON_CLONE, Message: cloneWarning(now)}
		case waited >= claimTimeout || ctx.Err() != nil:
			return &dispatchv1.SessionEnd{Reason: dispatchv1.SessionEnd_REASON_REPLACED, Message: otherBootMessage}
		}
		select {
		case <-ctx.Done():
		case <-w.C():
		case <-repeat.C:
			s.sessions.claim(sess, time.Now())
		}
	}
}

// otherBootMessage is the reason why a session ends or does not begin, if its machine is not known as a clone.
const otherBootMessage = "a machine with another boot id has the identity of this node until its lease ends"

// endIfDisplaced ends s if another machine has got the identity of its node.
func (s *session) endIfDisplaced(snap *store.Snapshot) {
	if isClaim(snap.Node(s.node).GetStatus(), s.boot) {
		s.end(dispatchv1.SessionEnd_REASON_REPLACED, otherBootMessage)
	}
}

// claim adds the opening of sess, which has not begun, to the next message to the leader. The agent still waits, so the
// opening counts as sent now.
func (s *sessions) claim(sess *session, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	sess.heartbeatAt = now
	s.claims[sess] = struct{}{}
	notify(s.wake)
}

func (s *sessions) withdrawClaim(sess *session) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.claims, sess)
}

// attachClaims adds the claims that wait to be sent. The caller holds s.mu.
func (s *sessions) attachClaims(req *dispatchv1.RelayRequest, now time.Time) {
	for sess := range s.claims {
		l := sess.liveness(now)
		l.Conditions = sess.allConditions()
		req.Liveness = append(req.Liveness, l)
	}
	clear(s.claims)
}
