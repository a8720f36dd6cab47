package lookup

import (
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/slot"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// UsedRevisions returns the revisions that a service may run: those of its record and those of its
// tasks. While an update is paused, a new task has the revision of the task that it replaces. After
// several failed updates, this can be a revision that is not in the record any more.
func UsedRevisions(snap *store.Snapshot, svc *modelv1.Service) []uint64 {
	return append(TaskRevisions(snap, svc), svc.GetCurrent(), svc.GetPrevious(), svc.GetTarget())
}

// TaskRevisions returns the revisions of the tasks that should run. During an update, it includes
// those of tasks that are stopping and that of each slot, because the update can pause before they are replaced. The run
// of a job in progress still creates tasks of its revision.
func TaskRevisions(snap *store.Snapshot, svc *modelv1.Service) (out []uint64) {
	if run := servicemode.LastRun(svc); run != nil && run.GetEndedAt() == 0 {
		out = append(out, run.GetRevision())
	}
	// The rollback of an update that was not completed has the current revision as its target.
	updating := svc.GetCurrent() != svc.GetTarget() || rollout.Of(svc).Kind == rollout.Rollback
	x, _ := id.FromBytes(svc.GetId()) // the store has validated it
	for t := range snap.TasksByService(x) {
		if r := t.FallbackRevision(); r != 0 && updating {
			out = append(out, r)
		}
		ended := t.Run != 0 && t.Terminal() // without a successor of the same revision
		if (t.Desired <= taskstate.Running && !ended || updating && !t.Terminal()) && !slices.Contains(out, t.Revision) {
			out = append(out, t.Revision)
		}
	}
	if updating {
		out = append(out, slotRevisions(snap, x)...)
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// slotRevisions returns the revision of each slot of a service.
func slotRevisions(snap *store.Snapshot, service id.ID) (out []uint64) {
	for _, tasks := range display.BySlot(snap, service, func(t *store.Task) bool { return t.Run == 0 }) {
		if t := slot.ViewOf(nil, tasks, (*store.Task).InSlot).Incumbent; t != nil {
			out = append(out, t.Revision)
		}
	}
	return out
}
