package orchestrate

import (
	"testing"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestOnlyANewOneOffJobGetsATask(t *testing.T) {
	t.Parallel()
	const lost, restored = "its node has stopped or lost the container", "the swarm was restored, and the command may have run since the backup"
	for name, tt := range map[string]struct {
		change               func(*Situation, *Task)
		creates, stops, ends bool
		message              string
	}{
		"new":                     {change: func(s *Situation, _ *Task) { s.Tasks = nil }, creates: true},
		"pending":                 {change: func(_ *Situation, t *Task) { t.Node = id.ID{} }},
		"completed":               {change: func(_ *Situation, t *Task) { t.Observed = taskstate.Complete }, ends: true},
		"failed":                  {change: func(_ *Situation, t *Task) { t.Observed = taskstate.Failed }, ends: true, message: "its task failed"},
		"rebooted":                {change: func(_ *Situation, t *Task) { t.Observed, t.HostLost = taskstate.Failed, true }, ends: true, message: lost},
		"stopping":                {change: func(_ *Situation, t *Task) { t.Desired, t.Reason = taskstate.Shutdown, "why" }, ends: true, message: "why"},
		"stuck":                   {change: func(_ *Situation, t *Task) { t.Stuck = true }, stops: true, ends: true, message: "node a hangs"},
		"late":                    {change: func(s *Situation, _ *Task) { s.Now = time.Unix(0, 100) }, stops: true, ends: true, message: "it had not ended at its deadline"},
		"restored with a node":    {change: func(s *Situation, _ *Task) { s.RestoredIndex = 9 }},
		"restored without a node": {change: func(s *Situation, t *Task) { s.RestoredIndex, t.Node = 9, id.ID{} }, stops: true, ends: true, message: restored},
		"restored without a task": {change: func(s *Situation, _ *Task) { s.RestoredIndex, s.Tasks = 9, nil }, ends: true, message: restored},
	} {
		node := Node{ID: id.New(), Name: "a", State: modelv1.NodeState_NODE_STATE_READY, Sickness: "hangs"}
		s := Situation{
			Service: &modelv1.Service{Current: 1, Target: 1, OneOff: &modelv1.OneOff{DeadlineAt: 100},
				Spec: &modelv1.ServiceSpec{Mode: &modelv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &modelv1.ReplicatedJob{Completions: 1}}}},
			Tasks: []Task{{ID: id.New(), Node: node.ID, Revision: 1, Slot: 1, Run: 1, Role: roleIncumbent, Desired: taskstate.Running, Observed: taskstate.Assigned}},
			Nodes: map[id.ID]Node{node.ID: node}, Now: time.Unix(0, 2),
		}
		StartRun(s.Service, 0, 1)
		tt.change(&s, &s.Tasks[0])
		got := Plan(s)
		plan, run := append(got.Slots, SlotPlan{})[0], servicemode.LastRun(got.Service)
		if (plan.Create != 0) != tt.creates || (plan.Updates != nil) != tt.stops || (run != nil) != tt.ends || run.GetMessage() != tt.message {
			t.Errorf("%s: got %+v and the run %v, want %+v", name, plan, run, tt)
		}
		if s.Service, s.Tasks = got.Service, nil; got.Service != nil {
			if again := Plan(s); again.Slots != nil || again.Service != nil {
				t.Errorf("%s: got %+v after the end, want no plan", name, again)
			}
		}
	}
}
