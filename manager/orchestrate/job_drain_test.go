package orchestrate

import (
	"slices"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestADrainLetsTheTaskOfAJobFinishUntilItsDeadline(t *testing.T) {
	t.Parallel()
	for name, mode := range map[string]func(*modelv1.Service){"replicated": func(*modelv1.Service) {}, "global": globalJob} {
		j := newJob(3, 0, mode)
		j.settle(t)
		for i := range j.Tasks {
			j.Tasks[i].Observed = taskstate.Running
		}
		j.Nodes = nodes(drainFor(60))
		r := j.step()
		if len(r.Slots) != 0 || !r.Wake.Equal(epoch.Add(time.Minute)) {
			t.Errorf("%s: plan %q until %v, want none until the deadline", name, show(r), r.Wake)
		}
		j.Now = r.Wake
		if r := j.step(); len(r.Slots) != 1 || r.Slots[0].Updates[0].Reason != "node dev1 is drained" {
			t.Errorf("%s: plan %+v at the deadline, want that one task stops", name, r.Slots)
		}
	}
}

func TestARunNamesTheNodesThatItLeavesOut(t *testing.T) {
	t.Parallel()
	j := newJob(0, 0, globalJob)
	j.Nodes = nodes(down, pause)
	j.settle(t)
	j.end(taskstate.Complete, anyTask)
	j.settle(t)
	run, want := servicemode.LastRun(j.Service), []string{"dev1 is down", "dev2 is paused"}
	if run.GetState() != stateCompleted || run.GetLeftOut() != 2 || !slices.Equal(run.GetLeftOutReasons(), want) {
		t.Errorf("run %v, want that it has completed without %q", run, want)
	}
}
