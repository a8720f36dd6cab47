package dispatch

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxPendingBatches limits the uncommitted batches of reports of one session. At the limit the
// manager stops reading from the session until one is committed.
const maxPendingBatches = 64

// relayBytes is the approximate limit of the reports in one message to the leader, well
// below the limit of a gRPC message.
const relayBytes = 4 << 20

// sessions has the open sessions of this manager, and all messages for the leader that
// the leader has not confirmed.
type sessions struct {
	mu     sync.Mutex // guards the fields below; never held during I/O
	byNode map[id.ID]*session
	dirty  map[*session]struct{}
	ended  []*dispatchv1.Liveness
	// claims has the sessions that wait for the identity of their node, and whose claim is to be sent.
	claims map[*session]struct{}
	// refused has the agents below the floor that the leader is to be told of.
	refused map[id.ID]*dispatchv1.RefusedAgent
	// announcements has the unacknowledged announcements by node.
	announcements  map[id.ID]*stopAnnouncement
	pending        []pendingBatch
	nextPending    int    // index in pending of the first batch that the current leader has not received
	lastNumber     uint64 // number of the newest batch
	closed         string // the reason why new sessions are rejected; "" if they are not
	heartbeatTimer bool   // heartbeats wait, and a timer will wake the uplink
	// unacked has the sessions with committed reports that are not yet acknowledged. A
	// timer runs while there are any.
	unacked map[*session]struct{}

	// slowHeartbeats is true if agents should send fewer heartbeats.
	slowHeartbeats atomic.Bool

	wake chan struct{} // capacity 1: the uplink has something to send
}

// pendingBatch is a batch of reports, which is kept until the leader has committed it.
type pendingBatch struct {
	session  *session
	number   uint64 // the number that the relay uses
	sequence uint64 // the number that the agent uses
	reports  []*dispatchv1.TaskReport
	bytes    int // size of the reports
}

func newSessions() *sessions {
	return &sessions{
		byNode: make(map[id.ID]*session),
		dirty:  make(map[*session]struct{}),
		claims: make(map[*session]struct{}),

		refused:       make(map[id.ID]*dispatchv1.RefusedAgent),
		announcements: make(map[id.ID]*stopAnnouncement),
		unacked:       make(map[*session]struct{}),
		wake:          make(chan struct{}, 1),
	}
}

// begin registers sess as the session of its node, instead of an older one. It returns the
// reason if it rejects sess, else "".
func (s *sessions) begin(sess *session) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed != "" {
		return s.closed
	}
	if old := s.byNode[sess.node]; old != nil {
		if old.counter > sess.counter && string(old.boot) == string(sess.boot) {
			return replacedMessage
		}
		s.replaceSession(sess, old)
	}
	if a := s.announcements[sess.node]; a != nil { // the node is back
		a.session.end(dispatchv1.SessionEnd_REASON_REPLACED, replacedMessage)
		delete(s.announcements, sess.node)
	}
	s.byNode[sess.node] = sess
	s.updateHeartbeatRate()
	s.markDirty(sess)
	return ""
}

// updateHeartbeatRate updates slowHeartbeats. The caller holds s.mu.
func (s *sessions) updateHeartbeatRate() {
	if n := len(s.byNode); n >= slowHeartbeatAt {
		s.slowHeartbeats.Store(true)
	} else if n < normalHeartbeatAt {
		s.slowHeartbeats.Store(false)
	}
}

// replacedMessage is the reason with which an older session ends.
const replacedMessage = "a newer session of this node is open"

// replaceSession replaces old by sess in the messages to the leader. Until the leader has counted
// sess, old stays open as a reserve. If old itself was not counted yet, its reserve becomes
// that of sess. A session of another boot ends at once. The caller holds s.mu.
func (s *sessions) replaceSession(sess, old *session) {
	delete(s.dirty, old)
	switch {
	case string(old.boot) != string(sess.boot):
		s.endPrevious(old)
		old.end(dispatchv1.SessionEnd_REASON_REPLACED, replacedMessage)
	case old.previous != nil:
		sess.previous, old.previous = old.previous, nil
		old.end(dispatchv1.SessionEnd_REASON_REPLACED, replacedMessage)
	default:
		sess.previous = old
	}
}

// endPrevious ends the reserve session of sess. The caller holds s.mu.
func (s *sessions) endPrevious(sess *session) {
	if sess.previous != nil {
		sess.previous.end(dispatchv1.SessionEnd_REASON_REPLACED, replacedMessage)
		sess.previous = nil
	}
}

// confirmed records that sess's agent has received a confirmation, so sess needs no reserve.
func (s *sessions) confirmed(sess *session) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.endPrevious(sess)
}

// markDirty adds sess to the next message to the leader, if sess is its node's newest session. The
// caller holds s.mu.
func (s *sessions) markDirty(sess *session) {
	if s.byNode[sess.node] != sess {
		return
	}
	s.dirty[sess] = struct{}{}
	notify(s.wake)
}

// finish removes sess and reports its end to the leader, unless a newer session of the node
// has replaced it. If sess was not counted yet, its reserve continues with sess's number,
// because the leader may already know that number.
func (s *sessions) finish(sess *session, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.dirty, sess)
	newest := s.byNode[sess.node]
	if newest != sess {
		if newest != nil && newest.previous == sess {
			newest.previous = nil
		}
		return
	}
	if f := sess.previous; f != nil {
		sess.previous, f.counter, f.conditionsSent = nil, sess.counter, false
		s.byNode[sess.node] = f
		s.markDirty(f)
		return
	}
	s.remove(sess)
	if sess.farewell != modelv1.Farewell_FAREWELL_UNSPECIFIED {
		s.keepAnnouncement(sess, now)
		return
	}
	s.ended = append(s.ended, sess.endLiveness(now))
	notify(s.wake)
}

// remove removes sess, which is its node's newest session. The caller holds s.mu.
func (s *sessions) remove(sess *session) {
	delete(s.byNode, sess.node)
	delete(s.dirty, sess)
	s.updateHeartbeatRate()
}

// heartbeat records a heartbeat of sess. It waits up to pace for others.
func (s *sessions) heartbeat(sess *session, req *dispatchv1.SessionRequest, pace time.Duration, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	sess.heartbeat, sess.heartbeatAt, sess.clockAhead = max(sess.heartbeat, req.GetHeartbeat()), now, aheadOf(req.GetClock(), now)
	complete := sess.complete.Load() // before sent, which can be newer
	sent := sess.sent.Load()
	if sess.progress.heartbeat(req.GetApplied(), sent) {
		sess.conditionsSent = false
	}
	if sess.progress.applied >= sent {
		sess.applied = complete
	}
	if s.byNode[sess.node] != sess {
		return
	}
	s.dirty[sess] = struct{}{}
	if sess.leaderWaits {
		sess.leaderWaits = false
		notify(s.wake)
	} else if !s.heartbeatTimer {
		s.heartbeatTimer = true
		time.AfterFunc(pace, s.sendHeartbeats)
	}
}

func (s *sessions) sendHeartbeats() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.heartbeatTimer = false
	notify(s.wake)
}

// describe records the description of sess's node.
func (s *sessions) describe(sess *session, d *modelv1.NodeDescription) {
	s.mu.Lock()
	defer s.mu.Unlock()
	sess.description, sess.described = d, false
	s.markDirty(sess)
}

// stopping records that the host of sess's node shuts down.
func (s *sessions) stopping(sess *session) {
	s.mu.Lock()
	defer s.mu.Unlock()
	sess.stopping = true
	if newest := s.byNode[sess.node]; newest != nil && newest.previous == sess {
		newest.stopping = true
		sess = newest
	}
	s.markDirty(sess)
}

// report stores a batch of reports until it is committed.
func (s *sessions) report(sess *session, r *dispatchv1.Reports) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastNumber++
	s.pending = append(s.pending, pendingBatch{session: sess, number: s.lastNumber, sequence: r.GetSequence(), reports: r.GetReports(), bytes: proto.Size(r)})
	notify(s.wake)
}

// fullReport returns the first message to a new leader: all sessions, and the first
// unacknowledged batches of reports.
func (s *sessions) fullReport(now time.Time) *dispatchv1.RelayRequest {
	s.mu.Lock()
	defer s.mu.Unlock()
	req := &dispatchv1.RelayRequest{Complete: true, Clock: now.UnixNano()}
	for _, sess := range s.byNode {
		sess.described, sess.conditionsSent = false, false
		req.Liveness = append(req.Liveness, sess.nextLiveness(now))
	}
	clear(s.dirty)
	s.nextPending = 0
	for _, a := range s.announcements {
		a.sent = false
	}
	s.attach(req, now)
	return req
}

// nextReport returns everything that the current leader has not received, or nil.
func (s *sessions) nextReport(now time.Time) *dispatchv1.RelayRequest {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.dirty)+len(s.ended)+len(s.claims)+len(s.refused) == 0 && s.nextPending == len(s.pending) && !s.hasUnsentAnnouncement() {
		return nil
	}
	req := &dispatchv1.RelayRequest{Clock: now.UnixNano()}
	for sess := range s.dirty {
		req.Liveness = append(req.Liveness, sess.nextLiveness(now))
	}
	clear(s.dirty)
	s.attach(req, now)
	return req
}

// attach adds ended sessions, announcements, claims, refused agents, and as many batches of reports
// as fit. The caller holds s.mu.
func (s *sessions) attach(req *dispatchv1.RelayRequest, now time.Time) {
	req.Liveness = append(req.Liveness, s.ended...)
	s.ended = nil
	s.attachAnnouncements(req, now)
	s.attachClaims(req, now)
	req.Refused = slices.Collect(maps.Values(s.refused))
	clear(s.refused)
	for size := 0; s.nextPending < len(s.pending); s.nextPending++ {
		h := s.pending[s.nextPending]
		if size += h.bytes; size > relayBytes && len(req.Reports) > 0 {
			notify(s.wake) // the next message has the rest
			return
		}
		req.Reports = append(req.Reports, &dispatchv1.NodeReports{Node: h.session.node.Bytes(), Reports: h.reports})
		req.Sequence = h.number
	}
}

// handleResponse handles confirmed heartbeats, committed reports and requests for streams and
// heartbeats from the leader.
func (s *sessions) handleResponse(resp *dispatchv1.RelayResponse) {
	for _, r := range resp.GetDials() {
		s.sendDial(r) // without a session, the manager that wants the stream repeats the request
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, wanted := range resp.GetWantedHeartbeats() {
		node, _ := id.FromBytes(wanted) // a zero id matches no session
		s.wantHeartbeat(node)
	}
	for _, a := range resp.GetAcks() {
		node, err := id.FromBytes(a.GetNode())
		if err != nil {
			continue
		}
		if a.GetFarewell() {
			s.announcementCommitted(node, a.GetSession(), a.GetExclusive())
			continue
		}
		if sess := s.byNode[node]; sess != nil && sess.counter == a.GetSession() {
			sess.confirm(a)
		}
	}
	done := 0
	for done < s.nextPending && s.pending[done].number <= resp.GetSequence() {
		s.pending[done].session.commit(s.pending[done].sequence)
		s.flushAcks(s.pending[done].session)
		<-s.pending[done].session.slots
		done++
	}
	clear(s.pending[:done]) // so that the array does not keep them in memory
	s.pending = s.pending[done:]
	s.nextPending -= done
}

// flushAcks schedules the acknowledgement of sess's committed reports. The caller holds s.mu.
func (s *sessions) flushAcks(sess *session) {
	if len(s.unacked) == 0 {
		time.AfterFunc(ackDelay, s.flushAllAcks)
	}
	s.unacked[sess] = struct{}{}
}

func (s *sessions) flushAllAcks() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for sess := range s.unacked {
		sess.flushAcks()
	}
	clear(s.unacked)
}

// close asks all agents to connect to another manager, and rejects new sessions.
func (s *sessions) close(why string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = why
	for _, sess := range s.byNode {
		sess.end(dispatchv1.SessionEnd_REASON_STOPPING, why)
		if sess.previous != nil {
			sess.previous.end(dispatchv1.SessionEnd_REASON_STOPPING, why)
		}
	}
	for _, a := range s.announcements {
		a.session.end(dispatchv1.SessionEnd_REASON_STOPPING, why)
	}
}

// endAll asks all agents to connect to another manager, because this one is behind.
func (s *sessions) endAll(why string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, sess := range s.byNode {
		sess.end(dispatchv1.SessionEnd_REASON_BEHIND, why)
	}
}
