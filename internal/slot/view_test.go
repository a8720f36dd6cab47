package slot

import (
	"testing"

	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestThePartsOfTheTasksInASlot(t *testing.T) {
	t.Parallel()
	const (
		incumbent, held, unstored        = modelv1.TaskRole_TASK_ROLE_INCUMBENT, modelv1.TaskRole_TASK_ROLE_HELD, modelv1.TaskRole_TASK_ROLE_UNSPECIFIED
		running, ready, failed, shutdown = taskstate.Running, taskstate.Ready, taskstate.Failed, taskstate.Shutdown
	)
	task := func(role modelv1.TaskRole, desired, observed taskstate.State, at int64) *Task {
		return &Task{Role: role, Desired: desired, Observed: observed, CreatedAt: 1, DesiredAt: at, ObservedAt: at}
	}
	for name, tt := range map[string]struct {
		older, newer *Task
		want         [3]int // the incumbent, the successor and the candidate: 1 for the older task, 0 for none
	}{
		"a restart":                    {task(incumbent, shutdown, failed, 1), task(incumbent, running, running, 2), [3]int{2}},
		"a handover":                   {task(incumbent, running, running, 1), task(held, ready, ready, 2), [3]int{1, 2, 2}},
		"a failed successor":           {task(incumbent, running, running, 1), task(held, ready, failed, 2), [3]int{1, 0, 2}},
		"one that was given up":        {task(incumbent, running, running, 1), task(held, shutdown, failed, 2), [3]int{1}},
		"one that still stops":         {task(incumbent, running, running, 1), task(held, shutdown, ready, 2), [3]int{1}},
		"a restart beside a successor": {task(held, ready, ready, 1), task(incumbent, running, running, 2), [3]int{2, 1, 1}},
		"which then takes over":        {task(incumbent, running, running, 1), task(incumbent, shutdown, shutdown, 2), [3]int{1}},
		"and is stopped later":         {task(incumbent, shutdown, shutdown, 3), task(incumbent, shutdown, shutdown, 2), [3]int{1}},
		"a surplus slot":               {task(incumbent, taskstate.Remove, failed, 1), task(incumbent, taskstate.Remove, running, 2), [3]int{}},
		"start-first without roles":    {task(unstored, running, running, 1), task(unstored, running, ready, 2), [3]int{1, 2, 2}},
		"its end":                      {task(unstored, shutdown, running, 3), task(unstored, running, running, 2), [3]int{2}},
		"its failure":                  {task(unstored, running, running, 1), task(unstored, shutdown, failed, 2), [3]int{1}},
	} {
		v := ViewOf(nil, []*Task{tt.older, tt.newer}, func(t *Task) Task { return *t })
		number := map[*Task]int{tt.older: 1, tt.newer: 2}
		if got := [3]int{number[v.Incumbent], number[v.Successor], number[v.Candidate]}; got != tt.want {
			t.Errorf("%s: got the tasks %v, want %v", name, got, tt.want)
		}
	}
}

func TestOnlyAWantedTaskWithoutAnAttemptLeftIsFinal(t *testing.T) {
	t.Parallel()
	used := &modelv1.SlotMemory{Ends: 1}
	for name, tt := range map[string]struct {
		task Task
		want bool
	}{
		"the first failure":     {Task{Desired: taskstate.Running}, false},
		"the second":            {Task{Desired: taskstate.Running, Memory: used}, true},
		"a reboot":              {Task{Desired: taskstate.Running, Memory: used, HostLost: true}, false},
		"replaced by an update": {Task{Desired: taskstate.Shutdown, Memory: used}, false},
	} {
		tt.task.Role, tt.task.Observed = modelv1.TaskRole_TASK_ROLE_INCUMBENT, taskstate.Failed
		for _, kept := range [][]*Task{{&tt.task}, nil} {
			v := ViewOf(&modelv1.RestartPolicy{MaxAttempts: 1}, kept, func(t *Task) Task { return *t })
			if got := v.IsFinal(&tt.task); got != tt.want {
				t.Errorf("%s, with %d tasks: final: %v, want %v", name, len(kept), got, tt.want)
			}
		}
	}
}
