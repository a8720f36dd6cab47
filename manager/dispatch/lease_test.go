package dispatch

import (
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	ready   = modelv1.NodeState_NODE_STATE_READY
	unknown = modelv1.NodeState_NODE_STATE_UNKNOWN
	down    = modelv1.NodeState_NODE_STATE_DOWN
)

var epoch = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)

// nodeN returns the id of node n.
func nodeN(n byte) id.ID { return id.ID{15: n} }

func heartbeatOf(n byte, session uint64) livenessReport {
	return livenessReport{node: nodeN(n), boot: []byte("boot-1"), session: session, address: "10.0.0.1"}
}

func leasesOf(nodes byte) *leases {
	l := newLeases(10*time.Second, true)
	for n := byte(1); n <= nodes; n++ {
		l.add(nodeN(n), nil)
	}
	return l
}

func (l *leases) stateOf(n byte) modelv1.NodeState { return l.nodes[nodeN(n)].status.GetState() }

func (l *leases) tickN(n int, now time.Time) {
	for range n {
		l.tick(now)
	}
}

func TestANodeIsReadyAfterAHeartbeatAndDownAfterItsLease(t *testing.T) {
	t.Parallel()
	l := leasesOf(1)
	if !l.handle(heartbeatOf(1, 1), epoch) || l.stateOf(1) != ready {
		t.Fatalf("state after a heartbeat = %v, want READY", l.stateOf(1))
	}
	half := ticks(10*time.Second) / 2
	l.tickN(half, epoch) // the first tick may have followed the heartbeat at once
	if l.stateOf(1) != ready {
		t.Errorf("state before half a lease = %v, want READY", l.stateOf(1))
	}
	l.tickN(1, epoch)
	if l.stateOf(1) != unknown {
		t.Errorf("state after half a lease = %v, want UNKNOWN", l.stateOf(1))
	}
	l.tickN(half-2, epoch)
	if l.stateOf(1) != unknown {
		t.Errorf("state one tick before the lease's end = %v, want UNKNOWN", l.stateOf(1))
	}
	l.tickN(1, epoch)
	if s := l.nodes[nodeN(1)].status; s.GetState() != down || s.GetLostSince() == 0 {
		t.Errorf("status after the lease = %v, want DOWN and the time of the loss", s)
	}
	if !l.handle(heartbeatOf(1, 2), epoch) || l.stateOf(1) != ready {
		t.Errorf("state after the node returned = %v, want READY", l.stateOf(1))
	}
}

func TestANodeWithABrokenSessionIsUnknownUntilItsLeaseEnds(t *testing.T) {
	t.Parallel()
	l := leasesOf(1)
	l.handle(heartbeatOf(1, 1), epoch)
	end := heartbeatOf(1, 1)
	end.ended = true
	l.handle(end, epoch)
	if l.stateOf(1) != unknown {
		t.Fatalf("state of a broken session = %v, want UNKNOWN at once", l.stateOf(1))
	}
	l.tickN(ticks(10*time.Second)-1, epoch)
	if l.stateOf(1) != unknown {
		t.Errorf("state within the lease = %v, want UNKNOWN", l.stateOf(1))
	}
	if l.handle(heartbeatOf(1, 1), epoch) {
		t.Error("a late heartbeat of the ended session was counted")
	}
	if !l.handle(heartbeatOf(1, 2), epoch) || l.stateOf(1) != ready {
		t.Errorf("state with a new session = %v, want READY", l.stateOf(1))
	}
}

// TestTheMessageOfADownNodeHasTheTimeWithoutHeartbeats checks the message of a Down node, whatever
// its message was while it was Unknown.
func TestTheMessageOfADownNodeHasTheTimeWithoutHeartbeats(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name  string
		ended bool
		stop  modelv1.Farewell
		want  string
	}{
		{"its session broke", true, 0, "no heartbeat for 10s since 2026-01-02T03:04:05Z"},
		{"its session hangs", false, 0, "no heartbeat for 10s since 2026-01-02T03:04:05Z"},
		{"its daemon did not come back", true, modelv1.Farewell_FAREWELL_RESTARTING,
			"no heartbeat for 1m0s since 2026-01-02T03:04:05Z, when its daemon announced a restart"},
	} {
		l, now := leasesOf(1), epoch
		l.handle(heartbeatOf(1, 1), now)
		if tt.ended {
			end := heartbeatOf(1, 1)
			end.ended, end.farewell = true, tt.stop
			l.handle(end, now)
		}
		for l.stateOf(1) != down {
			now = now.Add(leaseTick)
			l.tick(now)
		}
		if got := l.nodes[nodeN(1)].status.GetMessage(); got != tt.want {
			t.Errorf("%s: %q, want %q", tt.name, got, tt.want)
		}
	}
}

func TestAStopAnnouncementSetsTheNodeState(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name  string
		stop  modelv1.Farewell
		after time.Duration
		want  modelv1.NodeState
	}{
		{"a restarting daemon has more time than its lease", modelv1.Farewell_FAREWELL_RESTARTING, 50 * time.Second, unknown},
		{"a daemon that does not come back is down after a minute", modelv1.Farewell_FAREWELL_RESTARTING, 60 * time.Second, down},
		{"a host that goes down is down at once", modelv1.Farewell_FAREWELL_HOST_DOWN, 0, down},
		{"a node that leaves is down at once", modelv1.Farewell_FAREWELL_LEAVING, 0, down},
	} {
		t.Run(tt.name, func(t *testing.T) {
			l := leasesOf(1)
			l.handle(heartbeatOf(1, 1), epoch)
			end := heartbeatOf(1, 1)
			end.ended, end.farewell = true, tt.stop
			l.handle(end, epoch)
			l.tickN(int(tt.after/leaseTick), epoch)
			if got := l.stateOf(1); got != tt.want {
				t.Errorf("state %v after the announcement %v = %v, want %v", tt.after, tt.stop, got, tt.want)
			}
		})
	}
}

func TestAReadyNodeCanAnnounceAHostShutdown(t *testing.T) {
	t.Parallel()
	l := leasesOf(1)
	l.handle(heartbeatOf(1, 1), epoch)
	stopping := heartbeatOf(1, 1)
	stopping.stopping = true
	l.handle(stopping, epoch)
	if s := l.nodes[nodeN(1)].status; s.GetState() != ready || s.GetFarewell() != modelv1.Farewell_FAREWELL_HOST_DOWN || s.GetMessage() == "" {
		t.Errorf("status %v, want READY and the announced shutdown", s)
	}
	l.takeChanges()
	l.handle(stopping, epoch)
	if got := l.takeChanges(); len(got) > 0 {
		t.Errorf("the next heartbeat writes %v, want nothing", got)
	}
	l.handle(heartbeatOf(1, 2), epoch)
	if s := l.nodes[nodeN(1)].status; s.GetFarewell() != 0 || s.GetMessage() != "" {
		t.Errorf("status %v of the next session, want no announcement", s)
	}
}

// TestAHostThatIsLostDuringItsShutdownMayStillRunContainers checks that the announced shutdown applies
// until the node is Down, and does not count as completed then.
func TestAHostThatIsLostDuringItsShutdownMayStillRunContainers(t *testing.T) {
	t.Parallel()
	for _, broken := range []bool{true, false} { // the session breaks, or it hangs
		l := leasesOf(1)
		stopping := heartbeatOf(1, 1)
		stopping.stopping = true
		l.handle(stopping, epoch)
		if broken {
			end := stopping
			end.ended = true
			l.handle(end, epoch)
		}
		ls := l.nodes[nodeN(1)]
		for l.stateOf(1) != down {
			if got := ls.status.GetFarewell(); got != modelv1.Farewell_FAREWELL_HOST_DOWN {
				t.Fatalf("broken %v: announcement %v of the node that is %v, want the shutdown", broken, got, l.stateOf(1))
			}
			l.tickN(1, epoch)
		}
		if got := ls.status.GetFarewell(); got != 0 || ls.hasNoContainers(epoch) {
			t.Errorf("broken %v: announcement %v of the node that is down, without containers: %v; want none and false", broken, got, ls.hasNoContainers(epoch))
		}
	}
}

func TestTheEndOfAnOlderSessionIsIgnored(t *testing.T) {
	t.Parallel()
	l := leasesOf(1)
	l.handle(heartbeatOf(1, 7), epoch)
	end := heartbeatOf(1, 6)
	end.ended = true
	if l.handle(end, epoch) || l.stateOf(1) != ready {
		t.Errorf("the end of an older session made the node %v, want READY", l.stateOf(1))
	}
	l.tickN(l.leaseTicks/2+1, epoch)
	reborn := heartbeatOf(1, 1)
	reborn.boot = []byte("boot-2")
	if !l.handle(reborn, epoch) {
		t.Error("the heartbeat of a node that lost its journal was ignored")
	}
}

// TestAHostsRebootIsRemembered checks that later messages do not change the time of the
// reboot.
func TestAHostsRebootIsRemembered(t *testing.T) {
	t.Parallel()
	l := leasesOf(1)
	at := func() int64 { return l.nodes[nodeN(1)].status.GetRebootedAt() }
	l.handle(heartbeatOf(1, 1), epoch)
	if at() != 0 {
		t.Errorf("reboot time after the first heartbeat = %d, want 0", at())
	}
	l.tickN(l.leaseTicks/2+1, epoch)
	again := heartbeatOf(1, 2)
	again.boot = []byte("boot-2")
	l.handle(again, epoch)
	again.session, again.address = 3, "10.0.0.2" // the daemon starts again
	l.handle(again, epoch.Add(time.Minute))
	again.ended = true
	l.handle(again, epoch.Add(2*time.Minute))
	for range l.leaseTicks {
		l.tick(epoch.Add(3 * time.Minute))
	}
	if s := l.nodes[nodeN(1)].status; at() != epoch.UnixNano() || s.GetState() != modelv1.NodeState_NODE_STATE_DOWN {
		t.Errorf("reboot time = %d, want %d; status = %v, want DOWN", at(), epoch.UnixNano(), s)
	}
}

// TestALateHeartbeatOfAnEarlierBootIsIgnored uses a manager that has not noticed the end of a
// host and reports its last session to a new leader. The leader must not take that for
// the current session or for a clone.
func TestALateHeartbeatOfAnEarlierBootIsIgnored(t *testing.T) {
	t.Parallel()
	l := leasesOf(1)
	old, now := heartbeatOf(1, 7), heartbeatOf(1, 8)
	now.boot = []byte("boot-2")
	l.handle(old, epoch)
	l.tickN(l.leaseTicks/2+1, epoch)
	l.handle(now, epoch)
	l.tickN(4, epoch)
	old.age = 3 * time.Second // sent before its host failed
	for range 3 {
		if l.handle(old, epoch) {
			t.Fatal("a heartbeat from before the reboot was counted")
		}
		l.handle(now, epoch)
	}
	// The same for a new leader, which has received no message yet.
	status := l.nodes[nodeN(1)].status
	l = newLeases(10*time.Second, true)
	l.add(nodeN(1), status)
	if l.handle(old, epoch) {
		t.Error("a new leader counted a heartbeat from before the reboot")
	}
	if s := l.nodes[nodeN(1)].status; len(s.GetTwinBoot()) > 0 || string(s.GetBoot()) != "boot-2" {
		t.Errorf("status = %v, want boot-2 and no clone", s)
	}
	// After the loss of its journal an agent counts its sessions from the start. Its
	// message is newer than the last one.
	lost := heartbeatOf(1, 1)
	lost.boot = []byte("boot-3")
	l.tickN(1, epoch)
	if !l.handle(lost, epoch) || string(l.nodes[nodeN(1)].status.GetBoot()) != "boot-3" {
		t.Error("the heartbeat of a host that lost its journal was ignored")
	}
}

func TestTheMassFailureGuardAddsOneLease(t *testing.T) {
	t.Parallel()
	l := leasesOf(4)
	for n := byte(1); n <= 4; n++ {
		l.handle(heartbeatOf(n, 1), epoch)
	}
	full := ticks(10 * time.Second)
	for range full {
		l.tick(epoch)
		l.handle(heartbeatOf(4, 1), epoch)
	}
	if l.stateOf(1) == down {
		t.Fatal("three of four nodes were declared Down together without another lease")
	}
	for range full {
		l.tick(epoch)
		l.handle(heartbeatOf(4, 1), epoch)
	}
	if l.stateOf(1) != down || l.stateOf(4) != ready {
		t.Errorf("states after the second lease = %v, %v, want DOWN and READY", l.stateOf(1), l.stateOf(4))
	}
}

func TestANodeIsProbablyLostAfterHalfALeaseUnlessMostNodesFailWithIt(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name           string
		failing        byte
		sessionsBreak  bool
		isProbablyLost bool
	}{
		{name: "two of five", failing: 2, isProbablyLost: true},
		{name: "two of five, whose sessions break", failing: 2, sessionsBreak: true, isProbablyLost: true},
		{name: "three of five", failing: 3},
		{name: "three of five, whose sessions break", failing: 3, sessionsBreak: true},
	} {
		l := leasesOf(5)
		for n := byte(1); n <= 5; n++ { // the first nodes reach half their lease at different ticks
			l.handle(heartbeatOf(n, 1), epoch)
			if n < 3 {
				l.tickN(3, epoch)
			}
		}
		for n := byte(1); n <= tt.failing && tt.sessionsBreak; n++ {
			end := heartbeatOf(n, 1)
			end.ended = true
			if l.handle(end, epoch); phrase.IsProbablyLost(l.nodes[nodeN(n)].status.GetMessage()) {
				t.Errorf("%s: node %d is probably lost as soon as its session breaks", tt.name, n)
			}
		}
		for range ticks(6 * time.Second) {
			l.tick(epoch)
			for n := tt.failing + 1; n <= 5; n++ {
				l.handle(heartbeatOf(n, 1), epoch)
			}
		}
		for n := byte(1); n <= tt.failing; n++ {
			if s := l.nodes[nodeN(n)].status; s.GetState() != unknown || phrase.IsProbablyLost(s.GetMessage()) != tt.isProbablyLost {
				t.Errorf("%s: node %d has the status %v, want UNKNOWN and probably lost: %v", tt.name, n, s, tt.isProbablyLost)
			}
		}
	}
}

func TestATickSkipsNodesUntilALeaseCanChange(t *testing.T) {
	t.Parallel()
	l := leasesOf(1)
	l.handle(heartbeatOf(1, 1), epoch)
	looked := 0
	for range ticks(time.Minute) {
		next := l.nextCheck
		l.tick(epoch)
		if l.nextCheck != next {
			looked++
		}
		l.handle(heartbeatOf(1, 1), epoch)
	}
	if want := 1 + ticks(time.Minute)/(ticks(10*time.Second)/2-1); looked > want {
		t.Errorf("all leases were checked %d times in a minute, want at most %d", looked, want)
	}
}

// TestNodeStatesFollowTheHeartbeats checks the invariant of
// leases with random heartbeats, ends and ticks. It also checks that tick skips no node
// that is due.
func TestNodeStatesFollowTheHeartbeats(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		l := leasesOf(3)
		silent := map[byte]int{}
		left := map[byte]bool{}
		session := map[byte]uint64{}
		for range rapid.IntRange(1, 300).Draw(t, "steps") {
			n := rapid.ByteRange(1, 3).Draw(t, "node")
			switch rapid.IntRange(0, 9).Draw(t, "what") {
			case 0:
				session[n]++
				r, old := heartbeatOf(n, session[n]), rapid.IntRange(0, 30).Draw(t, "age")
				r.age = time.Duration(old) * leaseTick
				if l.handle(r, epoch) {
					silent[n], left[n] = old, false
				}
			case 1:
				r := heartbeatOf(n, session[n])
				r.ended = true
				if rapid.Bool().Draw(t, "leaving") {
					r.farewell = modelv1.Farewell_FAREWELL_LEAVING
				}
				if l.handle(r, epoch) && r.farewell != 0 {
					left[n] = true
				}
			default:
				for m := range l.nodes {
					silent[m[15]]++
				}
				l.tick(epoch)
				for m := byte(1); m <= 3; m++ {
					if l.stateOf(m) == ready && silent[m] > ticks(10*time.Second)/2 {
						t.Fatalf("node %d is Ready after %d ticks of silence", m, silent[m])
					}
					if s := l.stateOf(m); s != down && silent[m] >= 2*ticks(10*time.Second) {
						t.Fatalf("node %d is %v after %d ticks of silence", m, s, silent[m])
					}
				}
			}
			for m := byte(1); m <= 3; m++ {
				if l.stateOf(m) == down && silent[m] < ticks(10*time.Second) && !left[m] {
					t.Fatalf("node %d is Down after %d ticks of silence", m, silent[m])
				}
			}
		}
	})
}

// TestTheStatusKeepsTheCertificateGeneration checks that the status keeps the certificate
// generation of the newest session while the node is Ready, Unknown and Down. A newer
// session replaces it.
func TestTheStatusKeepsTheCertificateGeneration(t *testing.T) {
	t.Parallel()
	l := leasesOf(1)
	r := heartbeatOf(1, 1)
	r.certGeneration = 4
	shows := func(when string, want uint64) {
		t.Helper()
		if got := l.nodes[nodeN(1)].status.GetShown(); got != want {
			t.Errorf("%s: generation %d, want %d", when, got, want)
		}
	}
	l.handle(r, epoch)
	shows("after a heartbeat", 4)
	next := heartbeatOf(1, 2)
	next.certGeneration = 5
	l.handle(next, epoch)
	shows("another session", 5)
	next.certGeneration = 4 // the previous session continues with the new number
	l.handle(next, epoch)
	shows("the previous session", 4)
	l.tickN(ticks(10*time.Second)-1, epoch)
	shows("after half a lease", 4)
	l.tickN(2, epoch)
	shows("after the lease", 4)
	next.ended = true
	l.handle(next, epoch)
	shows("after the session ended", 4)
}
