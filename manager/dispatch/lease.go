package dispatch

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"time"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rpc"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// leaseTick is the interval between two calls of leases.tick.
	leaseTick = 250 * time.Millisecond
	// restartGrace is the lease of a node whose daemon has announced a restart.
	restartGrace = clusterspec.RestartLease
)

// A livenessReport is a message about one session of a node. age is the time since the agent sent
// it.
type livenessReport struct {
	node     id.ID
	boot     []byte // kernel boot id
	session  uint64 // the agent's counter of its sessions
	age      time.Duration
	ended    bool
	farewell modelv1.Farewell
	// stopping means that the host shuts down and the node still stops its tasks.
	stopping bool
	address  string
	// certGeneration is the generation of the certificate with which the session was opened.
	certGeneration uint64
	// opening means that the session has not sent a heartbeat yet.
	opening bool
	// clockAhead is the difference between the node's clock and that of manager by.
	clockAhead time.Duration
	clockBy    id.ID
	// applied is the index up to which the agent has applied everything; 0 if it is not known.
	applied uint64

	// The following fields are set only for a claim, see identity.go.
	description *modelv1.NodeDescription
	// otherAddress means that the machine advertises another address than the holder, or connects from another one.
	otherAddress bool
	// exclusiveMayRun means that the holder may still have a lease for a task of an exclusive service.
	exclusiveMayRun bool
	// fromLeader means that this leader runs on the machine.
	fromLeader bool
}

// announced returns the announcement of a node whose session is open.
func (r livenessReport) announced() modelv1.Farewell {
	if r.stopping {
		return modelv1.Farewell_FAREWELL_HOST_DOWN
	}
	return modelv1.Farewell_FAREWELL_UNSPECIFIED
}

// announcement returns the status message for announced.
func (r livenessReport) announcement() string {
	if r.stopping {
		return "tasks are being stopped, because the host shuts down or the node leaves the swarm"
	}
	return ""
}

// A lease is the leader's state of one node.
type lease struct {
	node   id.ID
	status *modelv1.NodeStatus // as committed, or as the next commit writes it
	state  modelv1.NodeState   // the state in status
	// description is the newest one that this leader has queued. A commit can still be writing it.
	description *modelv1.NodeDescription
	// generations are the newest ones that this leader has queued.
	generations []*modelv1.VolumeGeneration
	// live is true while the newest session is open.
	live bool
	// lastHeartbeat is the tick of the newest message. allowedTicks is the number of ticks for which
	// the node may then be silent.
	lastHeartbeat int
	allowedTicks  int
	// heardAt is the time of the newest heartbeat, and heartbeatWanted is true while a stop waits for a newer one. Neither
	// affects the lease.
	heardAt         time.Time
	heartbeatWanted bool
	// aliveUntil is the tick before which the node is not Down, see handleOlder.
	aliveUntil int
	// claimedUntil is the tick before which the node is not Down, because its host has probably restarted and waits
	// for the identity. Unlike aliveUntil, it does not make that wait longer.
	claimedUntil int
	// claimants are the other machines that have asked for the identity of the node, oldest first.
	claimants []*claimant
	// lastCloneClaim is the tick of the last message of the clone that the status names.
	lastCloneClaim int
	// clocks has the clock differences of the last heartbeats, clockCount the number of
	// heartbeats.
	clocks     [maxClocks]time.Duration
	clockCount int
	// endedSession is the newest session that has ended.
	endedSession uint64
	// extended is true if the mass failure guard has already extended this lease.
	extended bool
	// unsupported is true if the node has last reported an agent below the floor, see awaitUpgrade.
	unsupported bool
	// applied is the last value of livenessReport.applied.
	applied uint64
	// openedSince is the tick at which a session was first opened since the last heartbeat, or
	// never.
	openedSince int
	// health is the last message of the node about its faults; nil if this leader has got none.
	health *dispatchv1.NodeConditions
	// changes has the reported conditions that differ from the status.
	changes  map[modelv1.NodeConditionType]conditionChange
	dataPath dataPathState
}

// never is the tick of an event that has not happened.
const never = -1

// leases decides which nodes are alive. It has no clock and counts only calls of tick. So
// a leader that was paused does not find all leases expired.
//
// Invariant: a node is Down only after a whole lease without a heartbeat of its newest
// session, or after its own announcement.
type leases struct {
	// events are committed before the statuses that have changed with them.
	events []*logv1.Operation
	nodes  map[id.ID]*lease
	// tickCount counts the ticks. nextCheck is the first tick at which a lease may change; before
	// that, tick does not check the nodes.
	tickCount, nextCheck int
	// dirty has the nodes whose status is to be committed.
	dirty map[id.ID]struct{}
	// leaseTicks is the lease and graceTicks is restartGrace, both in ticks.
	leaseTicks, graceTicks int
	// lateTicks is the silence after which a node has missed a heartbeat.
	lateTicks        int
	massFailureGuard bool
}

func newLeases(full time.Duration, guard bool) *leases {
	return &leases{
		nodes:            make(map[id.ID]*lease),
		dirty:            make(map[id.ID]struct{}),
		leaseTicks:       ticks(full),
		graceTicks:       ticks(restartGrace),
		lateTicks:        lateTicks(clusterspec.DefaultHeartbeat),
		massFailureGuard: guard,
	}
}

// ticks returns the number of ticks that cover d, at least one.
func ticks(d time.Duration) int {
	return max(1, int((d+leaseTick-1)/leaseTick))
}

// lateTicks allows a heartbeat to be a quarter of its interval late.
func lateTicks(heartbeat time.Duration) int { return ticks(heartbeat + heartbeat/4) }

// add adds a node when this manager starts to lead, or when the node's record is
// created. The node gets a full lease.
func (l *leases) add(node id.ID, status *modelv1.NodeStatus) {
	if _, ok := l.nodes[node]; ok {
		return
	}
	if status == nil {
		status = &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_UNKNOWN}
	}
	ls := &lease{node: node, status: status, state: status.GetState(), lastHeartbeat: l.tickCount, allowedTicks: l.leaseOf(status), lastCloneClaim: l.tickCount, openedSince: never}
	l.nodes[node] = ls
	l.scheduleCheck(ls)
}

// leaseOf returns the lease of a node with this status, without an extension by the mass failure guard.
func (l *leases) leaseOf(status *modelv1.NodeStatus) int {
	if status.GetFarewell() == modelv1.Farewell_FAREWELL_RESTARTING {
		return max(l.leaseTicks, l.graceTicks)
	}
	return l.leaseTicks
}

// remove removes a deleted node.
func (l *leases) remove(node id.ID) {
	delete(l.nodes, node)
	delete(l.dirty, node)
}

// set changes a node's status and marks it for the next commit.
func (l *leases) set(ls *lease, s *modelv1.NodeStatus) {
	ls.status, ls.state = s, s.GetState()
	l.dirty[ls.node] = struct{}{}
}

// scheduleCheck makes sure that tick checks ls in time.
func (l *leases) scheduleCheck(ls *lease) { l.nextCheck = min(l.nextCheck, ls.due()) }

// due returns the tick at which the status of a node that is not Down may change without
// a new message.
func (l *lease) due() int {
	at := l.lastHeartbeat + l.allowedTicks
	if l.awaitsHalfLease() {
		at = l.lastHeartbeat + l.allowedTicks/2 + 1
	}
	for _, c := range l.changes {
		at = min(at, c.tick+conditionTicks)
	}
	return at
}

// awaitsHalfLease reports whether the status changes when the node has been silent for half its lease.
func (l *lease) awaitsHalfLease() bool {
	return l.state == modelv1.NodeState_NODE_STATE_READY || l.status.GetMessage() == phrase.SessionBroken
}

// stalled reports whether the node has opened sessions for a whole lease without sending
// a heartbeat. Then an opening does not renew the lease, because the node does not work
// and its tasks must be replaced.
func (l *leases) stalled(ls *lease) bool {
	return ls.openedSince != never && l.tickCount-ls.openedSince >= l.leaseTicks
}

// trackOpening records whether r is a heartbeat or the opening of a session.
func (l *leases) trackOpening(ls *lease, r livenessReport) {
	if !r.opening {
		ls.openedSince = never
	} else if ls.openedSince == never {
		ls.openedSince = l.tickCount
	}
}

// handle handles a message about a session. It returns false
// if the node has no record, the session is not its newest, or another machine keeps its identity.
func (l *leases) handle(r livenessReport, now time.Time) bool {
	ls, ok := l.nodes[r.node]
	if !ok || (r.session == ls.endedSession && r.session != 0 && bytes.Equal(r.boot, ls.status.GetBoot())) {
		return false
	}
	if !l.isCurrent(ls, r) {
		l.handleOlder(ls, r)
		return false
	}
	if isClaim(ls.status, r.boot) {
		if l.holderAnswers(ls, r) {
			l.refuseClaim(ls, r)
			return false
		}
		ls.openedSince = never // the new boot cannot send heartbeats before its opening counts
	}
	if r.ended {
		l.endSession(ls, r, now)
		return true
	}
	if l.trackOpening(ls, r); l.stalled(ls) {
		return true
	}
	l.forgetClone(ls, r)
	s := ls.status
	fresh := !bytes.Equal(s.GetBoot(), r.boot) || s.GetSession() != r.session ||
		s.GetState() != modelv1.NodeState_NODE_STATE_READY || s.GetObservedAddress() != r.address || s.GetShown() != r.certGeneration ||
		s.GetFarewell() != r.announced()
	if fresh {
		s = cloneStatus(s)
		if isClaim(s, r.boot) {
			s.RebootedAt = now.UnixNano()
		}
		s.State, s.LostSince, s.Shown = modelv1.NodeState_NODE_STATE_READY, 0, r.certGeneration
		s.Farewell, s.Boot, s.Session, s.ObservedAddress = r.announced(), r.boot, r.session, r.address
		s.Message = cmp.Or(r.announcement(), cloneWarning(s))
		l.set(ls, s)
	}
	l.updateClock(ls, r)
	ls.live, ls.extended, ls.applied = true, false, r.applied
	ls.lastHeartbeat, ls.allowedTicks = l.tickCount-int(r.age/leaseTick), l.leaseTicks
	l.scheduleCheck(ls)
	return true
}

// maxClocks is the number of heartbeats of which the smallest clock difference counts. A
// single heartbeat may be delayed, or its manager's clock may just have been set.
const maxClocks = 4

// updateClock updates the clock difference in the node's status. It writes only if the
// difference crosses the tolerance, or changes by more than a tenth plus the tolerance.
func (l *leases) updateClock(ls *lease, r livenessReport) {
	ls.clocks[ls.clockCount%maxClocks] = r.clockAhead
	ls.clockCount++
	was := time.Duration(ls.status.GetClockAhead())
	for _, ahead := range ls.clocks[:min(ls.clockCount, maxClocks)] {
		if ahead.Abs() < r.clockAhead.Abs() {
			r.clockAhead = ahead
		}
	}
	if r.clockAhead.Abs() <= rpc.ClockTolerance {
		r.clockAhead = 0
	}
	if r.clockAhead == was || r.clockAhead != 0 && was != 0 && (r.clockAhead-was).Abs() <= was.Abs()/10+rpc.ClockTolerance {
		return
	}
	s := cloneStatus(ls.status)
	s.ClockAhead, s.ClockBy = int64(r.clockAhead), nil
	if r.clockAhead != 0 {
		s.ClockBy = r.clockBy.Bytes()
	}
	l.set(ls, s)
}

// endSession handles the end of the newest session. The node becomes Unknown at once and keeps
// its lease, unless the agent announced something else.
func (l *leases) endSession(ls *lease, r livenessReport, now time.Time) {
	ls.live, ls.endedSession = false, r.session
	status := cloneStatus(ls.status)
	status.State, status.Message = modelv1.NodeState_NODE_STATE_UNKNOWN, phrase.SessionBroken
	status.LostSince = now.Add(-r.age).UnixNano()
	// If the session breaks while the host shuts down, its tasks still must not get new connections.
	status.Boot, status.Session, status.Farewell = r.boot, r.session, cmp.Or(r.farewell, r.announced())
	if r.farewell != modelv1.Farewell_FAREWELL_UNSPECIFIED {
		ls.openedSince = never // the agent ended the session itself
	}
	switch r.farewell {
	case modelv1.Farewell_FAREWELL_RESTARTING:
		status.Message = "daemon restarting"
		ls.lastHeartbeat, ls.allowedTicks = l.tickCount-int(r.age/leaseTick), l.leaseOf(status)
	case modelv1.Farewell_FAREWELL_LEAVING:
		status.State, status.Message = modelv1.NodeState_NODE_STATE_DOWN, "node has left the swarm"
	case modelv1.Farewell_FAREWELL_HOST_DOWN:
		status.State, status.Message = modelv1.NodeState_NODE_STATE_DOWN, "host going down"
	}
	if ls.state == modelv1.NodeState_NODE_STATE_DOWN && r.farewell == 0 {
		return // already Down, so the end of its session changes nothing
	}
	l.set(ls, status)
	l.scheduleCheck(ls)
}

// tick counts one tick. Nodes that are silent for half a lease become Unknown, and Down
// after a whole one. It returns how many nodes the mass failure guard has given one more
// lease.
func (l *leases) tick(now time.Time) (deferred int) {
	l.tickCount++
	if l.tickCount < l.nextCheck {
		return 0
	}
	var expiring, due []*lease
	late, alive := 0, 0
	for _, ls := range l.nodes {
		if ls.state == modelv1.NodeState_NODE_STATE_DOWN {
			continue
		}
		if ls.unsupported {
			l.awaitUpgrade(ls, now)
			continue
		}
		alive++
		l.applyLastingConditions(ls)
		unheard := l.tickCount - ls.lastHeartbeat
		if unheard*2 > ls.allowedTicks { // the first tick may follow the heartbeat at once
			expiring = append(expiring, ls)
		}
		if unheard > l.lateTicks {
			late++
		}
		if unheard >= ls.allowedTicks && l.tickCount >= max(ls.aliveUntil, ls.claimedUntil) {
			due = append(due, ls)
		}
	}
	for _, ls := range expiring { // nodes that fail together reach half their lease up to one heartbeat apart, but all are late
		l.markUnknown(ls, now, l.isMassFailure(late, alive))
	}
	if l.isMassFailure(len(expiring), alive) {
		for _, ls := range due {
			if !ls.extended {
				ls.extended = true
				ls.allowedTicks += l.leaseTicks
				deferred++
			}
		}
	}
	for _, ls := range due {
		if l.tickCount-ls.lastHeartbeat >= ls.allowedTicks {
			l.markDown(ls, now)
		}
	}
	l.updateNextCheck()
	return deferred
}

// isMassFailure reports whether the guard applies if so many of the nodes that are not Down are silent.
func (l *leases) isMassFailure(silent, alive int) bool {
	return l.massFailureGuard && silent > 2 && silent*2 > alive
}

// updateNextCheck sets the tick of the next check.
func (l *leases) updateNextCheck() {
	l.nextCheck = math.MaxInt
	for _, ls := range l.nodes {
		if ls.state != modelv1.NodeState_NODE_STATE_DOWN {
			l.scheduleCheck(ls)
		}
	}
}

// markUnknown records that a node has been silent for half its lease. The message tells the planner whether to prepare replacements.
func (l *leases) markUnknown(ls *lease, now time.Time, inMassFailure bool) {
	if !ls.awaitsHalfLease() {
		return
	}
	s, wasReady := cloneStatus(ls.status), ls.state == modelv1.NodeState_NODE_STATE_READY
	s.State, s.Message = modelv1.NodeState_NODE_STATE_UNKNOWN, phrase.Silence(!wasReady, inMassFailure)
	if wasReady {
		s.LostSince = now.Add(-l.sinceHeartbeat(ls)).UnixNano()
	}
	l.set(ls, s)
}

// markDown sets a node to Down. From then on its tasks are replaced on other nodes.
func (l *leases) markDown(ls *lease, now time.Time) {
	s := cloneStatus(ls.status)
	if s.LostSince == 0 {
		s.LostSince = now.Add(-l.sinceHeartbeat(ls)).UnixNano()
	}
	s.State, s.Message = modelv1.NodeState_NODE_STATE_DOWN, lossMessage(s, now)
	if s.GetFarewell() == modelv1.Farewell_FAREWELL_HOST_DOWN {
		s.Farewell = modelv1.Farewell_FAREWELL_UNSPECIFIED // the node has not reported the end of its shutdown
	}
	ls.live = false
	l.set(ls, s)
}

// sinceHeartbeat returns the time since the newest message of ls, in ticks of this leader.
func (l *leases) sinceHeartbeat(ls *lease) time.Duration {
	return time.Duration(l.tickCount-ls.lastHeartbeat) * leaseTick
}

// lossMessage returns the message for a node that is Down: how long it has sent no heartbeat.
// A broken session alone is not a reason.
func lossMessage(s *modelv1.NodeStatus, now time.Time) string {
	since := time.Unix(0, s.GetLostSince())
	text := fmt.Sprintf("no heartbeat for %v since %s", now.Sub(since).Round(time.Second), since.UTC().Format(time.RFC3339))
	if s.GetFarewell() == modelv1.Farewell_FAREWELL_RESTARTING {
		text += ", when its daemon announced a restart"
	}
	return text
}

// cloneStatus copies a status but shares its byte slices and conditions, which never
// change.
func cloneStatus(s *modelv1.NodeStatus) *modelv1.NodeStatus {
	return &modelv1.NodeStatus{
		State: s.GetState(), Message: s.GetMessage(), LostSince: s.GetLostSince(),
		Boot: s.GetBoot(), Session: s.GetSession(), LogDiskFault: s.GetLogDiskFault(),
		ObservedAddress: s.GetObservedAddress(), Farewell: s.GetFarewell(), RebootedAt: s.GetRebootedAt(),
		Shown:      s.GetShown(),
		ClockAhead: s.GetClockAhead(), ClockBy: s.GetClockBy(), TwinBoot: s.GetTwinBoot(), TwinAddress: s.GetTwinAddress(),
		Conditions: s.GetConditions(), WireguardSharedKey: s.GetWireguardSharedKey(), RestartLease: s.GetRestartLease(),
		UnresponsiveTasks: s.GetUnresponsiveTasks(), DataPathFault: s.GetDataPathFault(),
		MisplacedData: s.GetMisplacedData(), LastDeletion: s.GetLastDeletion(),
	}
}
