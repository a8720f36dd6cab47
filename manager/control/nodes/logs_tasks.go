package nodes

import (
	"iter"
	"strconv"
	"strings"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/servicespec"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
)

// allSlots selects all tasks of a service.
const allSlots = 0

// A taskSelection selects services, slots of services, and tasks.
type taskSelection struct {
	services map[id.ID][]uint64 // selected slots, or allSlots
	tasks    map[id.ID]bool
}

// selectTasks returns the selection to which refs refer.
func selectTasks(snap *store.Snapshot, refs []string) (*taskSelection, error) {
	if len(refs) == 0 {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "a service or task must be named")
	}
	if err := lookup.CheckRefs("logs", refs); err != nil {
		return nil, err
	}
	out := &taskSelection{services: map[id.ID][]uint64{}, tasks: map[id.ID]bool{}}
	for _, ref := range refs {
		if err := out.add(snap, ref); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// add adds a service, a slot ("service.slot") or a task: the beginning of its id, or its name in
// the output of logs ("service.slot.task").
func (s *taskSelection) add(snap *store.Snapshot, ref string) error {
	svc, noService := lookup.Service(snap, ref)
	if noService == nil {
		s.services[id.Of(svc.GetId())] = []uint64{allSlots}
		return nil
	}
	dot := strings.LastIndexByte(ref, '.')
	if slot, err := strconv.ParseUint(ref[dot+1:], 10, 32); err == nil && slot > 0 && dot > 0 {
		if service, err := lookup.Service(snap, ref[:dot]); err == nil {
			x := id.Of(service.GetId())
			s.services[x] = append(s.services[x], slot)
			return nil
		}
	}
	if found := lookup.TasksNamed(snap, ref); dot > 0 && len(found) > 0 { // "service.node" for a global service
		for _, t := range found {
			s.tasks[t.ID] = true
		}
		return nil
	}
	digits, _, _ := strings.Cut(ref[dot+1:], "@")
	var f lookup.Matches[*store.Task]
	for t := range snap.Tasks() {
		if digits != "" {
			f.Add(t, t.ID, digits)
		}
	}
	t, err := f.Single(snap, "task", ref)
	switch {
	case errdefs.IsNotFound(err) && !errdefs.IsNotFound(noService):
		return noService // the service is ambiguous
	case errdefs.IsNotFound(err):
		return rpc.Refuse(rpc.Errorf(errdefs.ErrNotFound, "no service or task %.100s found", ref), `"ctl service ls" lists the services, and "ctl service ps SERVICE" the tasks`)
	case err != nil:
		return err
	}
	s.tasks[t.ID] = true
	return nil
}

// has reports whether a task is selected.
func (s *taskSelection) has(t *store.Task) bool {
	if s.tasks[t.ID] {
		return true
	}
	for _, slot := range s.services[t.Service] {
		if slot == allSlots || slot == t.Slot {
			return true
		}
	}
	return false
}

// all yields the selected tasks, each once.
func (s *taskSelection) all(snap *store.Snapshot) iter.Seq[*store.Task] {
	return func(yield func(*store.Task) bool) {
		for service := range s.services {
			for t := range snap.TasksByService(service) {
				if s.has(t) && !yield(t) {
					return
				}
			}
		}
		for task := range s.tasks {
			if t := snap.Task(task); t != nil && s.services[t.Service] == nil && !yield(t) {
				return
			}
		}
	}
}

// keys returns the keys of all objects that change the selection.
func (s *taskSelection) keys() (keys []store.Key) {
	for service := range s.services {
		keys = append(keys, store.Key{Kind: store.KindService, ID: service}, store.KeyTasksOfService(service))
	}
	return keys
}

// exist reports whether a selected service still exists.
func (s *taskSelection) exist(snap *store.Snapshot) bool {
	for service := range s.services {
		if snap.Service(service) != nil {
			return true
		}
	}
	return false
}

// serviceNames returns the names of the selected services.
func (s *taskSelection) serviceNames(snap *store.Snapshot) (names []string) {
	for service := range s.services {
		if svc := snap.Service(service); svc != nil {
			names = append(names, svc.GetSpec().GetName())
		}
	}
	return names
}

// checkDriver returns an error if the output of all selected tasks is discarded.
func (s *taskSelection) checkDriver(snap *store.Snapshot) error {
	name := ""
	for t := range s.all(snap) {
		if snap.Revision(t.Service, t.Revision).GetTemplate().GetLogDriver().GetName() != servicespec.LogDriverNone {
			return nil
		}
		name = snap.Service(t.Service).GetSpec().GetName()
	}
	if name == "" {
		return nil // there are no tasks yet
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "service %s has the log driver none, which discards the output of its tasks", name),
		`"ctl service update --log-driver local `+name+`" stores the output of new tasks`)
}
