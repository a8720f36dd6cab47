package orchestrate

import (
	"cmp"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/slot"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A forgetfulSlot is a service with one replica whose history has only the newest task.
type forgetfulSlot struct{ Situation }

func newForgetfulSlot(policy *modelv1.RestartPolicy) *forgetfulSlot {
	return &forgetfulSlot{Situation{Service: svc(1, restart(policy)), Nodes: nodes(), Now: epoch,
		Tasks: []Task{newTask(1, 1, func(t *Task) { t.Role = roleIncumbent })}}}
}

// end ends the task after it has run for the given time, and replaces it. It returns the plan that does so and the
// delay, which is negative if the slot gets no next task.
func (s *forgetfulSlot) end(ran time.Duration, change ...func(*Task)) (Result, time.Duration) {
	t := &s.Tasks[0]
	if ran > 0 {
		t.RanAt, s.Now = s.Now.UnixNano(), s.Now.Add(ran)
	}
	t.Observed, t.ObservedAt = taskstate.Failed, s.Now.UnixNano()
	for _, c := range change {
		c(t)
	}
	endedAt, r := s.Now, Plan(s.Situation)
	if !r.Wake.IsZero() {
		s.Now = r.Wake
		r = Plan(s.Situation)
	}
	if len(r.Slots) == 0 {
		return r, -1
	}
	*t = Task{ID: id.New(), Node: t.Node, Revision: 1, Slot: 1, Role: roleIncumbent, Memory: r.Slots[0].Memory, Desired: taskstate.Running}
	return r, s.Now.Sub(endedAt)
}

func TestRestartDelaysAndAttemptsNeedNoHistory(t *testing.T) {
	t.Parallel()
	const s, reboot = time.Second, -time.Second
	for _, tt := range []struct {
		name         string
		policy       *modelv1.RestartPolicy
		runs, delays []time.Duration
	}{
		{"constant", &modelv1.RestartPolicy{Delay: 5 * second}, []time.Duration{s, s, s}, []time.Duration{5 * s, 5 * s, 5 * s}},
		{"growing", &modelv1.RestartPolicy{Delay: 5 * second, MaxDelay: 30 * second}, []time.Duration{s, s, s, s, s, 300 * s, s},
			[]time.Duration{5 * s, 10 * s, 20 * s, 30 * s, 30 * s, 5 * s, 10 * s}},
		{"growing from 0", &modelv1.RestartPolicy{MaxDelay: 30 * second}, []time.Duration{s, s, s}, []time.Duration{0, s, 2 * s}},
		{"reboots use no attempt", &modelv1.RestartPolicy{Delay: second, MaxAttempts: 2}, []time.Duration{s, reboot, reboot, reboot, s, s}, []time.Duration{s, 0, 0, 0, s, -1}},
		{"a window", &modelv1.RestartPolicy{Delay: second, MaxAttempts: 1, Window: 60 * second}, []time.Duration{s, 60 * s, 60 * s, s}, []time.Duration{s, s, s, -1}},
	} {
		s := newForgetfulSlot(tt.policy)
		var got []time.Duration
		for _, ran := range tt.runs {
			_, delay := s.end(ran, func(t *Task) { t.HostLost = ran == reboot })
			got = append(got, delay)
		}
		if !slices.Equal(got, tt.delays) {
			t.Errorf("%s: delays %v, want %v", tt.name, got, tt.delays)
		}
	}
}

func TestANodeIsALastChoiceAfterFiveFailures(t *testing.T) {
	t.Parallel()
	s := newForgetfulSlot(&modelv1.RestartPolicy{Delay: second})
	for i := 1; i <= failureLimit; i++ {
		if r, _ := s.end(time.Second); (r.LastChoices[1][nodeN(1)] != 0) != (i == failureLimit) {
			t.Errorf("after %d failures, the last choices are %v", i, r.LastChoices)
		}
	}
	s.Now = s.Now.Add(slot.FailureWindow)
	if got := Plan(s.Situation).LastChoices; len(got) != 0 {
		t.Errorf("after the window, the last choices are %v, want none", got)
	}
}

// TestARejectedSlotReachesEachNode: the scheduler would prefer the same nodes each time, and the restart delay is longer
// than the failure window.
func TestARejectedSlotReachesEachNode(t *testing.T) {
	t.Parallel()
	for _, count := range []int{3, 3 * slot.MaxFailedNodes} {
		s := newForgetfulSlot(&modelv1.RestartPolicy{Delay: 2 * int64(slot.FailureWindow)})
		for n := 1; n <= count; n++ {
			s.Nodes[nodeN(n)] = Node{ID: nodeN(n), State: modelv1.NodeState_NODE_STATE_READY}
		}
		tried := make(map[id.ID]bool)
		for range count {
			tried[s.Tasks[0].Node] = true
			r, _ := s.end(0, observed(taskstate.Rejected))
			s.Tasks[0].Node = slices.MinFunc(slices.Collect(maps.Keys(s.Nodes)), func(a, b id.ID) int {
				return cmp.Or(cmp.Compare(r.LastChoices[1][a], r.LastChoices[1][b]), id.Compare(a, b))
			})
		}
		if len(tried) != count {
			t.Errorf("%d attempts have reached %d nodes, want each", count, len(tried))
		}
	}
}

func TestANodeThatRunsATaskAgainIsNoLastChoice(t *testing.T) {
	t.Parallel()
	rejected := newTask(1, 1, observed(taskstate.Rejected), observedAgo(20))
	for ago, want := range map[int64]bool{30: true, 10: false} {
		got := Plan(Situation{Service: svc(2), Nodes: nodes(), Now: epoch, Tasks: []Task{rejected, newTask(2, 2, observedAgo(ago))}}).LastChoices
		if (got[1][nodeN(1)] != 0) != want {
			t.Errorf("a task has started there %d s ago: last choices %v, want the node: %v", ago, got, want)
		}
	}
}

func TestTheLastAttemptIsNeededWhileItsSuccessorLives(t *testing.T) {
	t.Parallel()
	stillStopping := newTask(2, 1, heldSuccessor, revision(2), desired(taskstate.Shutdown))
	lastAttempt := newTask(3, 1, heldSuccessor, revision(3), shutDown)
	incumbent := newTask(1, 1, func(t *Task) { t.Role = roleIncumbent })
	r := Plan(Situation{Service: svc(1), Nodes: nodes(), Now: epoch, Holds: true,
		Tasks: []Task{incumbent, stillStopping, lastAttempt, newTask(4, 1, heldSuccessor, revision(3))}})
	if !slices.Equal(r.Needed, []id.ID{lastAttempt.ID}) {
		t.Errorf("the needed tasks are %v, want %v, which hides the older attempt", r.Needed, lastAttempt.ID)
	}
}
