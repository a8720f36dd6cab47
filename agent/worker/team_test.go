package worker

import (
	"testing"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAnAdoptedTaskContinuesAndKeepsItsTeamOverARestart(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		task := id.New()
		f.apply(f.complete(5, f.put(task, 4, taskstate.Running)))
		spec := f.spec(task, &assigned{})
		adopted := f.put(task, 4, taskstate.Running)
		adopted.Team = &modelv1.TeamSpec{Name: "shop"}
		f.apply(f.complete(6, adopted))
		if got := spec.Team().GetName(); got != "shop" {
			t.Errorf("the runtime gets the team %q, want shop", got)
		}
		if known, unknown := spec.Other(task), spec.Other(id.New()); known.TeamName() != "shop" || unknown.Template != nil {
			t.Errorf("a snapshot sees the tasks %+v and %+v, want one of team shop and one without a template", known, unknown)
		}
		f.halt()
		f.start()
		waitForSweep()
		if got := f.Stats().Running; len(got) != 1 || got[0].Team != "shop" {
			t.Errorf("after a restart, the tasks %v run, want one of team shop", got)
		}
	})
}
