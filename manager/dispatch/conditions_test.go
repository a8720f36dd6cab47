package dispatch

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	unwritable = modelv1.NodeConditionType_NODE_CONDITION_TYPE_JOURNAL_UNWRITABLE
	noRuntime  = modelv1.NodeConditionType_NODE_CONDITION_TYPE_RUNTIME_UNAVAILABLE
	behind     = modelv1.NodeConditionType_NODE_CONDITION_TYPE_ASSIGNMENTS_BEHIND
)

func conditions(kinds ...modelv1.NodeConditionType) []*modelv1.NodeCondition {
	out := []*modelv1.NodeCondition{}
	for _, kind := range kinds {
		out = append(out, &modelv1.NodeCondition{Type: kind, Message: "no " + kind.String()})
	}
	return out
}

// leaseWithConditions returns the leases of one node, with stored conditions.
func leaseWithConditions() (*leases, *lease) {
	l := leasesOf(1)
	l.handle(heartbeatOf(1, 1), epoch)
	l.takeChanges()
	return l, l.nodes[nodeN(1)]
}

// runFor runs the leases for d while the node sends heartbeats. It returns the number of
// statuses that were written.
func (l *leases) runFor(d time.Duration) (written int) {
	for range ticks(d) {
		l.tick(epoch)
		l.handle(heartbeatOf(1, 1), epoch)
		written += len(l.takeChanges())
	}
	return written
}

func TestAConditionIsStoredOnceItHasLasted(t *testing.T) {
	t.Parallel()
	l, ls := leaseWithConditions()
	began := epoch.Add(time.Hour)
	l.report(ls, conditions(unwritable, noRuntime), began)
	if written := l.runFor(9 * time.Second); written != 0 {
		t.Errorf("%d statuses were written before the condition had lasted long enough, want none", written)
	}
	if written := l.runFor(2 * time.Second); written != 1 || ls.state != ready {
		t.Errorf("%d statuses were written after the condition had lasted long enough, the node is %v; want 1 and READY", written, ls.state)
	}
	if got := ls.status.GetConditions(); len(got) != 2 || got[0].GetType() != unwritable || got[0].GetSince() != began.UnixNano() || got[0].GetMessage() == "" {
		t.Errorf("conditions %v, want both since %d", got, began.UnixNano())
	}
	// The conditions stay when the session breaks, when the node is lost, and for the
	// next leader.
	end := heartbeatOf(1, 1)
	end.ended = true
	l.handle(end, epoch)
	l.tickN(l.leaseTicks, epoch)
	if ls.state != down || len(ls.status.GetConditions()) != 2 {
		t.Errorf("status %v after the node was lost, want both conditions", ls.status)
	}
	next := newLeases(10*time.Second, true)
	next.add(nodeN(1), ls.status)
	next.handle(heartbeatOf(1, 2), epoch)
	ls = next.nodes[nodeN(1)]
	next.report(ls, conditions(noRuntime), epoch)
	next.takeChanges()
	next.tickN(ticks(9*time.Second)/2, epoch)
	if len(ls.status.GetConditions()) != 2 {
		t.Error("a condition was removed before its end had lasted long enough")
	}
	next.handle(heartbeatOf(1, 2), epoch)
	next.tickN(ticks(6*time.Second), epoch)
	if got := ls.status.GetConditions(); len(got) != 1 || got[0].GetType() != noRuntime || got[0].GetSince() != began.UnixNano() {
		t.Errorf("conditions %v, want the remaining one with its start time", got)
	}
}

func TestAShortConditionIsNotStored(t *testing.T) {
	t.Parallel()
	l, ls := leaseWithConditions()
	for range 20 {
		l.report(ls, conditions(noRuntime), epoch)
		if written := l.runFor(8 * time.Second); written != 0 {
			t.Fatalf("%d statuses were written, want none", written)
		}
		l.report(ls, conditions(), epoch)
		l.runFor(time.Second)
	}
	if l.runFor(time.Minute) != 0 || len(ls.changes) != 0 {
		t.Errorf("pending changes = %v, want none", ls.changes)
	}
}

// TestAChangingMessageDelaysNoCondition checks a message with a number that changes with
// each report.
func TestAChangingMessageDelaysNoCondition(t *testing.T) {
	t.Parallel()
	l, ls := leaseWithConditions()
	written := 0
	for i := range 30 {
		l.report(ls, []*modelv1.NodeCondition{{Type: unwritable, Message: strings.Repeat("x", i)}}, epoch)
		written += l.runFor(time.Second)
	}
	if written != 1 || len(ls.status.GetConditions()) != 1 {
		t.Errorf("%d statuses were written, conditions %v; want the condition once", written, ls.status.GetConditions())
	}
	if l.runFor(11 * time.Second); ls.status.GetConditions()[0].GetMessage() != strings.Repeat("x", 29) {
		t.Errorf("conditions %v, want the message that lasted", ls.status.GetConditions())
	}
}

// TestANodeThatOnlyOpensSessionsIsLost checks that openings without a heartbeat do not
// renew the lease forever. One heartbeat makes the node Ready again.
func TestANodeThatOnlyOpensSessionsIsLost(t *testing.T) {
	t.Parallel()
	l := leasesOf(1)
	session, written := uint64(0), 0
	open := func(d time.Duration) {
		for range ticks(d) {
			session++
			r := heartbeatOf(1, session)
			r.opening = true
			l.handle(r, epoch)
			r.ended = true
			l.handle(r, epoch)
			l.tick(epoch)
			written += len(l.takeChanges())
		}
	}
	l.handle(heartbeatOf(1, 0), epoch)
	open(9 * time.Second)
	if l.stateOf(1) != unknown {
		t.Fatalf("the node is %v after 9 s, want UNKNOWN", l.stateOf(1))
	}
	open(11 * time.Second)
	if l.stateOf(1) != down {
		t.Fatalf("the node is %v after two leases, want DOWN", l.stateOf(1))
	}
	written = 0
	open(time.Minute)
	if l.stateOf(1) != down || written != 0 {
		t.Errorf("the node is %v after another minute, and %d statuses were written; want DOWN and none", l.stateOf(1), written)
	}
	l.handle(heartbeatOf(1, session+1), epoch)
	if l.stateOf(1) != ready {
		t.Errorf("the node is %v after a heartbeat, want READY", l.stateOf(1))
	}
	l.tickN(3*l.leaseTicks, epoch)
	back := heartbeatOf(1, session+2)
	back.opening = true
	if l.handle(back, epoch); l.stateOf(1) != ready {
		t.Errorf("state of a returning host after it opened its session = %v, want READY", l.stateOf(1))
	}
	back.ended, back.farewell = true, modelv1.Farewell_FAREWELL_RESTARTING
	l.handle(back, epoch)
	l.tickN(l.graceTicks-1, epoch)
	again := heartbeatOf(1, session+3)
	again.opening = true
	if l.handle(again, epoch); l.stateOf(1) != ready {
		t.Errorf("state after a restarted daemon opened its session = %v, want READY", l.stateOf(1))
	}
}

func TestANodesConditionsReachItsRecord(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, _, follower *manager) {
		first := opening(1)
		first.Conditions = &dispatchv1.NodeConditions{Conditions: []*modelv1.NodeCondition{
			{Type: noRuntime, Message: "containerd\x1b does not answer" + strings.Repeat("!", 2*maxReason)}, {Type: behind}, {Type: 99}, {}, {Type: unwritable}, {Type: noRuntime},
		}}
		a := follower.open(ctx, t, 1, first)
		beat := uint64(1)
		beats := func(d time.Duration) []*modelv1.NodeCondition {
			t.Helper()
			for range d / (2 * time.Second) {
				time.Sleep(2 * time.Second)
				beat++
				if err := a.Send(&dispatchv1.SessionRequest{Heartbeat: beat, Applied: r.Snapshot().Index()}); err != nil {
					t.Fatal(err)
				}
			}
			synctest.Wait()
			return r.Snapshot().Node(nodeN(1)).GetStatus().GetConditions()
		}
		got := beats(12 * time.Second)
		if len(got) != 2 || got[0].GetType() != unwritable || got[1].GetType() != noRuntime || !plain(got[1].GetMessage(), maxReason) || got[1].GetSince() == 0 {
			t.Errorf("conditions %v, want the two known ones in order", got)
		}
		if err := a.Send(&dispatchv1.SessionRequest{Conditions: &dispatchv1.NodeConditions{}}); err != nil {
			t.Fatal(err)
		}
		if got := beats(14 * time.Second); len(got) != 0 {
			t.Errorf("conditions %v after the agent reported none", got)
		}
	})
}

// TestAnAgentThatAppliesNothingIsShownAsBehind checks that the condition lasts until the
// agent has applied its assignments.
func TestAnAgentThatAppliesNothingIsShownAsBehind(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, _, follower *manager) {
		r.service()
		first := opening(1)
		a := follower.open(ctx, t, 1, first)
		index := a.until("assignments", func(m *dispatchv1.SessionResponse) bool { return m.GetAssignments() != nil }).GetAssignments().GetIndex()
		beat := uint64(1)
		beats := func(applied uint64) int {
			t.Helper()
			for range 10 {
				time.Sleep(2 * time.Second)
				beat++
				if err := a.Send(&dispatchv1.SessionRequest{Heartbeat: beat, Applied: applied}); err != nil {
					t.Fatal(err)
				}
				applied = 0
			}
			synctest.Wait()
			s := r.Snapshot().Node(nodeN(1)).GetStatus()
			if s.GetState() != ready {
				t.Errorf("the node is %v, want READY", s.GetState())
			}
			return len(s.GetConditions())
		}
		const want = 1
		if got := beats(0); got != want {
			t.Errorf("%d conditions of an agent that applies nothing, want %d", got, want)
		}
		if got := beats(index); got != 0 {
			t.Errorf("%d conditions after it has applied all", got)
		}
		r.task(10, 1)
		if got := beats(0); got != want {
			t.Errorf("%d conditions when it does not apply a new task, want %d", got, want)
		}
	})
}

// TestAnAgentIsBehindIfItAppliesNothing checks that an agent is not behind if it applies
// each set of assignments while the next one arrives.
func TestAnAgentIsBehindIfItAppliesNothing(t *testing.T) {
	t.Parallel()
	busy := appliedIndex{}
	for n := range uint64(20) {
		if busy.heartbeat(10*n, 10*n+10); busy.behind {
			t.Fatalf("heartbeat %d: an agent that keeps up is behind: %+v", n, busy)
		}
	}
	stuck := appliedIndex{}
	for n, tt := range []struct {
		applied, sent uint64
		behind        bool
	}{{0, 5, false}, {0, 5, true}, {0, 9, true}, {5, 9, false}, {0, 9, true}, {9, 9, false}, {0, 9, false}, {0, 9, false}} {
		was := stuck.behind
		if changed := stuck.heartbeat(tt.applied, tt.sent); stuck.behind != tt.behind || changed != (was != tt.behind) {
			t.Errorf("heartbeat %d: %+v, changed %v; want behind %v", n, stuck, changed, tt.behind)
		}
	}
	never := appliedIndex{}
	for range 5 {
		if never.heartbeat(0, 0); never.behind {
			t.Fatal("an agent that was sent nothing is behind")
		}
	}
}
