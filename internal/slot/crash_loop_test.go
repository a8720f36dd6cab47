package slot

import (
	"testing"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestACrashLoopNeedsRepeatedEndsAndIsOverAfterALongerRun(t *testing.T) {
	t.Parallel()
	const second, end = int64(time.Second), int64(time.Hour)
	node := id.ID{15: 1}
	for name, tt := range map[string]struct {
		change func(before, t *Task)
		after  int64 // seconds since the end of before
		want   bool
	}{
		"the next task runs":               {func(_, _ *Task) {}, 49, true},
		"it has run twice as long":         {func(_, _ *Task) {}, 50, false},
		"the program crashed at its start": {func(before, _ *Task) { before.RanAt = 0 }, 9, true},
		"it has recovered from that":       {func(before, _ *Task) { before.RanAt = 0 }, 10, false},
		"the next task starts":             {func(_, t *Task) { t.Observed = taskstate.Starting }, 299, true},
		"its start hangs":                  {func(_, t *Task) { t.Observed = taskstate.Starting }, 300, false},
		"a single failure":                 {func(before, _ *Task) { before.Memory = nil }, 1, false},
		"the first failure is old":         {func(before, _ *Task) { before.Memory.Failures[0].At = end - 300*second }, 1, false},
		"the host has rebooted":            {func(before, _ *Task) { before.HostLost = true }, 1, false},
		"an update":                        {func(_, t *Task) { t.Revision++ }, 1, false},
		"a service has completed":          {func(before, _ *Task) { before.Observed, before.Memory = taskstate.Complete, nil }, 1, true},
		"it has completed after long":      {func(before, _ *Task) { before.Observed, before.RanAt = taskstate.Complete, second }, 1, false},
		"a task of a job has completed":    {func(before, t *Task) { before.Observed, before.Run, t.Run = taskstate.Complete, 1, 1 }, 1, false},
	} {
		// The history has only these two tasks.
		before := &Task{
			Node: node, Role: modelv1.TaskRole_TASK_ROLE_INCUMBENT, Desired: taskstate.Shutdown, Observed: taskstate.Failed, RanAt: end - 25*second, ObservedAt: end, DesiredAt: end,
			Memory: &modelv1.SlotMemory{Failures: []*modelv1.TaskFailures{{Node: node.Bytes(), Count: 1, At: end - 30*second}}},
		}
		next := &Task{Node: node, Role: modelv1.TaskRole_TASK_ROLE_INCUMBENT, Desired: taskstate.Running, Observed: taskstate.Running, CreatedAt: end, RanAt: end}
		tt.change(before, next)
		v := ViewOf(nil, []*Task{before, next}, func(t *Task) Task { return *t })
		if got := v.InCrashLoop(next, before, end+tt.after*second); got != tt.want {
			t.Errorf("%s: got %v after %d s, want %v", name, got, tt.after, tt.want)
		}
	}
}
