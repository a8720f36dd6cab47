package machine

import (
	"strings"
	"testing"
	"time"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestARemovalDrainsWithItsDeadlineAndNamesTheTasksWithoutANode(t *testing.T) {
	inWorld(t, "m1 w1", func(w *world) {
		const stranded = "web.1 has no other node: 1 is drained"
		w.addService("web", "w1")
		w.stranded = []string{stranded}
		w.setDeadline(20*time.Second, true)
		wantError(t, w.remove(w.ctx, []string{"w1"}, false), "the node still has 1 task; "+stranded)
		if w.drainedWith != 20*time.Second || !strings.Contains(w.err.String(), "warning: "+stranded) {
			t.Errorf("drained with the deadline %v and printed %q, want 20s and the warning", w.drainedWith, w.err.String())
		}
	})
}

func TestANodeThatReportsNoEndOfATaskIsDrainedAtOnce(t *testing.T) {
	inWorld(t, "m1 w1", func(w *world) {
		w.setDeadline(20*time.Second, true)
		w.hosts["w1"].node.Node.Status.State, w.drainedWith = modelv1.NodeState_NODE_STATE_UNKNOWN, time.Hour
		w.must(w.remove(w.ctx, []string{"w1"}, false))
		if w.drainedWith != 0 {
			t.Errorf("drained with the deadline %v, want 0", w.drainedWith)
		}
	})
}

func TestAStepHasTimeForTheDeadlineAndTheSuccessors(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		deadline                time.Duration
		fixed                   bool
		wantDeadline, wantLimit time.Duration
	}{
		{2 * time.Minute, false, 2 * time.Minute, 10 * time.Minute},
		{time.Hour, false, time.Hour, 2 * time.Hour},
		{10 * time.Minute, true, 5 * time.Minute, 10 * time.Minute},
		{-1, true, -1, 10 * time.Minute},
	} {
		j := &job{limit: 10 * time.Minute}
		if j.setDeadline(tt.deadline, tt.fixed); j.deadline != tt.wantDeadline || j.limit != tt.wantLimit {
			t.Errorf("%+v: deadline %v and limit %v", tt, j.deadline, j.limit)
		}
	}
}

func TestARemovalEndsWithTheServicesThatAreDown(t *testing.T) {
	inWorld(t, "m1 w1", func(w *world) {
		w.addService("web", "w1")
		w.addService("db", "w1").Status.Down = true
		w.addService("other", "m1").Status.Down = true
		wantError(t, w.remove(w.ctx, []string{"w1"}, false), "the node still has")
		const want = "warning: service db is down, none of its tasks runs; see: ctl explain db"
		if got := w.err.String(); !strings.Contains(got, want) || strings.Count(got, "is down") != 1 {
			t.Errorf("printed %q, want only %q", got, want)
		}
	})
}
