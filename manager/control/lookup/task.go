package lookup

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/store"
)

// RunningTask returns the task to which ref refers, whose container runs: "service.slot",
// "service.node" for a global service, either with the id of the task behind it, a service with
// one such task, or the beginning of a task's id.
func RunningTask(snap *store.Snapshot, ref string) (*store.Task, error) {
	if ref == "" {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "a task must be named")
	}
	found := TasksNamed(snap, ref)
	running := slices.DeleteFunc(slices.Clone(found), func(t *store.Task) bool { return !HasContainer(t) })
	if slices.ContainsFunc(running, isWanted) { // an update can start the next task of a slot before it stops the former one
		running = slices.DeleteFunc(running, func(t *store.Task) bool { return !isWanted(t) })
	}
	running = withoutSuccessors(running)
	switch {
	case len(running) == 1:
		return running[0], nil
	case len(running) > 1:
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrInvalidArgument, "%.100q is ambiguous: %d tasks are running", ref, len(running)),
			chooseTask(snap, running))
	case len(found) > 0:
		last := slices.MaxFunc(found, func(a, b *store.Task) int { return cmp.Compare(a.CreatedIndex, b.CreatedIndex) })
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "task %s is not running: its state is %s", display.TaskName(snap, last), taskstate.Name(last.Observed)),
			`"ctl service ps `+snap.Service(last.Service).GetSpec().GetName()+`" shows the reason`)
	case snap.ServiceByName(ref) != nil:
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrNotFound, "service %s has no task", ref), `"ctl explain `+ref+`" shows the reason`)
	}
	return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrNotFound, "task %.100q not found", ref), `"ctl service ps SERVICE" lists the tasks of a service`)
}

// withoutSuccessors removes the successors from tasks whose slots are served by another one of them.
func withoutSuccessors(tasks []*store.Task) []*store.Task {
	served := make(map[display.Slot]bool)
	for _, t := range tasks {
		if !display.IsSuccessor(t) {
			served[display.SlotOf(t)] = true
		}
	}
	return slices.DeleteFunc(tasks, func(t *store.Task) bool { return display.IsSuccessor(t) && served[display.SlotOf(t)] })
}

// chooseTask returns the hint for several tasks. It has their ids if two of them have the same name.
func chooseTask(snap *store.Snapshot, tasks []*store.Task) string {
	names := make(map[string]bool)
	for _, t := range tasks {
		names[display.TaskName(snap, t)] = true
	}
	if len(names) < len(tasks) {
		return chooseID(snap, tasks)
	}
	return "name one of them: " + display.TaskNames(snap, tasks)
}

// HasContainer reports whether a container of t can be running.
func HasContainer(t *store.Task) bool {
	return !t.Node.IsZero() && (t.Observed == taskstate.Starting || t.Observed == taskstate.Running)
}

func isWanted(t *store.Task) bool { return t.Desired <= taskstate.Running }

// TasksNamed returns the tasks to which ref can refer. A name takes precedence over the beginning of an id.
func TasksNamed(snap *store.Snapshot, ref string) (found []*store.Task) {
	if x, err := id.Parse(ref); err == nil {
		if t := snap.Task(x); t != nil {
			return []*store.Task{t}
		}
	}
	name, place, _ := strings.Cut(ref, ".")
	if svc := snap.ServiceByName(name); svc != nil {
		dot := max(0, strings.LastIndexByte(place, '.')) // the name of a node can contain dots, too
		for t := range snap.TasksByService(id.Of(svc.GetId())) {
			if place == "" || isPlace(snap, t, place) ||
				dot > 0 && isPlace(snap, t, place[:dot]) && strings.HasPrefix(t.ID.String(), place[dot+1:]) {
				found = append(found, t)
			}
		}
		return found
	}
	for t := range snap.Tasks() {
		if strings.HasPrefix(t.ID.String(), ref) {
			found = append(found, t)
		}
	}
	return found
}

// isPlace reports whether text is the slot of t or, for a task without a slot, its node.
func isPlace(snap *store.Snapshot, t *store.Task, text string) bool {
	if t.Slot != 0 {
		return text == strconv.FormatUint(t.Slot, 10)
	}
	return !t.Node.IsZero() && (strings.HasPrefix(t.Node.String(), text) || text == display.NodeName(snap.Node(t.Node)))
}
