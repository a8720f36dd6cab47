package state

import (
	"maps"
	"net/netip"
	"time"

	"github.com/skep-project/skep/internal/id"
)

// successionTime is how long this node passes on the connections to a task that has ended. A node
// without a connection to the managers continues to send them. The managers do not use the address for
// another task in this time.
const successionTime = time.Minute

// LocalTasks is what this process knows about its tasks beyond the stored state. The zero value is ready for the first
// call of Update. Its methods must not be called concurrently.
type LocalTasks struct {
	// served contains the tasks of this node that have been ready, so that other nodes may send
	// connections. It also contains the tasks of other nodes that have ended: until this node knew that
	// they were stopping, it has sent connections to them that their node has passed on.
	served map[id.ID]Task
	// ended contains the tasks of served that have left the state.
	ended map[id.ID]endedTask
	// stopping contains the tasks that this node stops. The managers may not know it yet, for
	// example if the host shuts down.
	stopping map[id.ID]bool
	// available contains the tasks that a health check can withdraw, with its last result. The managers learn it later, or not
	// at all while they are away.
	available map[id.ID]bool
}

// An endedTask has another id in the state. Its container may still exist, and must not be connected.
type endedTask struct {
	id id.ID
	at time.Time
}

// Update returns the next state with the tasks that this node stops. last is the state before it, or
// nil. first is true until this process has a state from the managers: the stopping tasks of that state
// may have been ready before. newID returns the id under which a task that has ended stays in the state.
func (l *LocalTasks) Update(last, next *State, first bool, now time.Time, newID func() id.ID) *State {
	if l.served == nil {
		l.served, l.ended, l.stopping = map[id.ID]Task{}, map[id.ID]endedTask{}, map[id.ID]bool{}
	}
	maps.DeleteFunc(l.stopping, func(x id.ID, _ bool) bool { return !next.Tasks.Has(x) })
	if !first { // a copy can lack a task
		maps.DeleteFunc(l.available, func(x id.ID, _ bool) bool { return !next.Tasks.Has(x) })
	}
	var known IDMap[Task]
	if last != nil && last.Self == next.Self && !first {
		known = last.Tasks
	}
	Compare(known, next.Tasks, func(x id.ID, _, t *Task) {
		if t != nil && next.IsLocal(*t) && (t.Ready || first && t.Stopping) {
			l.served[x] = *t
		}
	})
	if last != nil {
		Compare(last.Tasks, next.Tasks, func(x id.ID, old, t *Task) {
			if t == nil && old.mayBePassedOn() && !next.IsLocal(*old) {
				l.served[x] = *old
			}
		})
	}
	return l.keepEnded(next, now, newID).withAvailable(l.available).stop(l.stopping)
}

// SetAvailable records whether a task of this node passes its health check, for the results of later updates. It reports whether
// that is news.
func (l *LocalTasks) SetAvailable(task id.ID, available bool) bool {
	if l.available == nil {
		l.available = map[id.ID]bool{}
	}
	was, known := l.available[task]
	l.available[task] = available
	return !known || was != available
}

// withAvailable returns the state in which the given tasks are ready or not. A stopping task never becomes ready.
func (s *State) withAvailable(available map[id.ID]bool) *State {
	changes := map[id.ID]*Task{}
	for x, is := range available {
		if t, has := s.Tasks.Find(x); has && !t.Stopping && t.Ready != is {
			t.Ready = is
			changes[x] = &t
		}
	}
	return s.WithTasks(changes)
}

// HasServed reports whether other nodes may send connections to a task.
func (l *LocalTasks) HasServed(task id.ID) bool {
	_, served := l.served[task]
	return served
}

// Stop returns the state in which a task gets no new connections, and false if that is so in s. The
// results of later updates have it as a stopping task, too.
func (l *LocalTasks) Stop(s *State, task id.ID) (next *State, changed bool) {
	l.stopping[task] = true
	next = s.stop(map[id.ID]bool{task: true})
	return next, next != s
}

// mayBePassedOn reports whether a task's node may have passed on connections to it that stay open when it
// ends. A host that shuts down ends them soon. Tasks without a source have ended before, see keepEnded.
func (t Task) mayBePassedOn() bool {
	return t.source != nil && (t.Ready || t.Stopping && !t.hostStops())
}

// keepEnded adds the tasks that have ended to a new state as stopping ones. So other tasks get their
// connections, and those that another node has passed on stay open. It forgets them after successionTime,
// or when they have no address of their own any more.
func (l *LocalTasks) keepEnded(next *State, now time.Time, newID func() id.ID) *State {
	missing := map[id.ID]Task{}
	for x, t := range l.served {
		if !next.Tasks.Has(x) {
			missing[x] = t
			continue
		}
		delete(l.ended, x) // managers that were restored from a backup can forget a task for a time
		if !next.IsLocal(t) {
			delete(l.served, x)
		}
	}
	used, changes := next.usedAddresses(missing), map[id.ID]*Task{}
	for x, t := range missing {
		if _, has := l.ended[x]; !has {
			l.ended[x] = endedTask{newID(), now}
		}
		kept := t.withoutContainer(next, used)
		if !next.Services.Has(t.Service) || len(kept.Addresses()) == 0 || now.Sub(l.ended[x].at) >= successionTime {
			delete(l.served, x)
			delete(l.ended, x)
			continue
		}
		changes[l.ended[x].id] = &kept
	}
	return next.WithTasks(changes)
}

// usedAddresses returns the addresses of the given tasks, and whether a task of the state has them.
func (s *State) usedAddresses(of map[id.ID]Task) map[netip.Addr]bool {
	used := map[netip.Addr]bool{}
	for _, t := range of {
		for _, a := range t.Addresses() {
			used[a] = false
		}
	}
	if len(used) == 0 {
		return used
	}
	for _, r := range s.Tasks {
		for _, a := range r.Value.Addresses() {
			if _, is := used[a]; is {
				used[a] = true
			}
		}
	}
	return used
}

// withoutContainer returns a task that has ended, with its addresses that no other task has.
func (t Task) withoutContainer(next *State, used map[netip.Addr]bool) Task {
	kept := Task{Service: t.Service, Team: t.Team, Node: t.Node, Stopping: true, Distinct: t.Distinct}
	if !used[t.Published] {
		kept.Published = t.Published
	}
	for _, a := range t.Attachments {
		if _, has := next.Networks[a.Network]; has && !used[a.Address] {
			kept.Attachments = append(kept.Attachments, a)
		}
	}
	return kept
}
