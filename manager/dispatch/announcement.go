package dispatch

import (
	"time"

	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// announcementTimeout is how long a stream stays open after an announcement while no leader
	// has committed it. Then the manager ends the stream without an acknowledgement.
	announcementTimeout = 5 * time.Second
	// announcementMaxAge is how long a manager keeps an announcement that no leader
	// acknowledges. After this time the node is back or lost.
	announcementMaxAge = restartGrace
)

// A stopAnnouncement is the announcement with which an agent ends its session: its daemon
// restarts, the node leaves the cluster, or the host shuts down. The manager sends it to
// each leader until one has committed it.
type stopAnnouncement struct {
	session *session
	at      time.Time
	sent    bool // to the current leader
}

// announceStop records the announcement of sess's agent. For the leader the session has ended,
// but the stream stays open for the acknowledgement. If a newer session, which the leader
// has not counted yet, is to replace sess, that session gets the announcement.
func (s *sessions) announceStop(sess *session, why modelv1.Farewell, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	sess.farewell = why
	newest := s.byNode[sess.node]
	if newest != sess {
		if newest != nil && newest.previous == sess {
			newest.farewell = why // the announcement is about the node
		}
		return
	}
	sess.leaving = true
	s.endPrevious(sess)
	s.remove(sess)
	s.keepAnnouncement(sess, now)
	time.AfterFunc(announcementTimeout, func() {
		sess.end(dispatchv1.SessionEnd_REASON_STOPPING, "no leader has committed the stop announcement")
	})
}

// keepAnnouncement stores the announcement of sess, which is no longer registered. The caller
// holds s.mu.
func (s *sessions) keepAnnouncement(sess *session, now time.Time) {
	sess.heartbeatAt = now // the node was alive when it sent the farewell
	s.announcements[sess.node] = &stopAnnouncement{session: sess, at: now}
	notify(s.wake)
}

// isLeaving reports whether sess's agent waits for the acknowledgement of its announcement.
func (s *sessions) isLeaving(sess *session) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return sess.leaving
}

// hasUnsentAnnouncement reports whether there is an announcement to send to the current leader.
// The caller holds s.mu.
func (s *sessions) hasUnsentAnnouncement() bool {
	for _, a := range s.announcements {
		if !a.sent {
			return true
		}
	}
	return false
}

// attachAnnouncements adds the announcements that the current leader has not received. The
// caller holds s.mu.
func (s *sessions) attachAnnouncements(req *dispatchv1.RelayRequest, now time.Time) {
	for node, a := range s.announcements {
		if now.Sub(a.at) > announcementMaxAge {
			delete(s.announcements, node)
			continue
		}
		if !a.sent {
			a.sent = true
			req.Liveness = append(req.Liveness, a.session.endLiveness(now))
		}
	}
}

// announcementCommitted ends the session whose announcement is committed. lease is the lease of the node for the
// restart of its daemon, or nil. The caller holds s.mu.
func (s *sessions) announcementCommitted(node id.ID, session uint64, lease *dispatchv1.ExclusiveLease) {
	a := s.announcements[node]
	if a == nil || a.session.counter != session {
		return
	}
	delete(s.announcements, node)
	sess := a.session
	sess.mu.Lock()
	defer sess.mu.Unlock()
	if lease != nil { // it counts from the heartbeat that came with the announcement
		sess.confirmed, sess.exclusive = sess.heartbeat, lease
	}
	sess.announcementCommitted = true
	notify(sess.wake)
}

// A committedAnnouncement is an announcement that the leader acknowledges after the commit.
type committedAnnouncement struct {
	conn    *relayConn
	node    id.ID
	session uint64
	lease   *dispatchv1.ExclusiveLease // for the restart of the node's daemon, or nil
}

func (agg *aggregator) acknowledge(a committedAnnouncement) {
	if a.lease != nil && !agg.mayGive(a.node, a.lease) {
		a.lease = nil
	}
	a.conn.queueAnnouncement(&dispatchv1.HeartbeatAck{Node: a.node.Bytes(), Session: a.session, Farewell: true, Exclusive: a.lease})
}
