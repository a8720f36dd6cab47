package state

import (
	"cmp"
	"iter"
	"reflect"
	"slices"

	"github.com/skep-project/skep/internal/id"
)

// Changes returns the services that differ in next, or have a task that does, and whether the states
// are equal in everything else.
func (s *State) Changes(next *State) (services map[id.ID]none, onlyServices bool) {
	services = map[id.ID]none{}
	Compare(s.Tasks, next.Tasks, func(_ id.ID, old, now *Task) {
		if old == nil || now == nil || !now.equal(*old) {
			services[cmp.Or(now, old).Service] = none{}
		}
	})
	Compare(s.Services, next.Services, func(x id.ID, old, now *Service) {
		if old == nil || now == nil || !now.Equal(*old) {
			services[x] = none{}
		}
	})
	a, b := *s, *next
	for _, rest := range []*State{&a, &b} {
		rest.Tasks, rest.Services, rest.Groups, rest.source = nil, nil, nil, nil
	}
	return services, reflect.DeepEqual(a, b)
}

// Equal reports whether two states have the same content.
func (s *State) Equal(other *State) bool {
	services, onlyServices := s.Changes(other)
	return len(services) == 0 && onlyServices
}

// Equal compares two services. Most of them come from the same message, which makes it cheap.
func (s Service) Equal(other Service) bool {
	if s.source == other.source {
		return true
	}
	s.source, other.source = nil, nil
	return reflect.DeepEqual(s, other)
}

// equal compares two tasks. The service of a task never changes.
func (t Task) equal(other Task) bool {
	if t.source != nil && t.source == other.source && t.Ready == other.Ready && t.Stopping == other.Stopping {
		return true
	}
	t.source, other.source = nil, nil
	return reflect.DeepEqual(t, other)
}

// Part returns the state with some services and tasks. The groups of these services have all tasks, because their
// backends depend on each other. publishes is the result of HasPorts.
func (s *State) Part(services, tasks map[id.ID]none, publishes bool) *State {
	out := *s
	out.publishes = publishes
	own, groups, some := map[id.ID]*Service{}, map[id.ID]*Group{}, map[id.ID]*Task{}
	for x := range services {
		if i, has := s.Services.search(x); has {
			own[x] = s.Services[i].Value
		}
		if i, has := s.Groups.search(x); has {
			groups[x] = s.Groups[i].Value
		}
	}
	for x := range tasks {
		if i, has := s.Tasks.search(x); has {
			some[x] = s.Tasks[i].Value
		}
	}
	out.Services, out.Groups, out.Tasks = IDMap[Service]{}.with(own), IDMap[Group]{}.with(groups), IDMap[Task]{}.with(some)
	return &out
}

// SharesPorts reports whether one of the given services and another one publish the same port on this node.
// Managers allow that only for host ports at floating addresses, and while a removed service still has tasks.
func (s *State) SharesPorts(services map[id.ID]none) bool {
	given := map[NodePort]none{}
	for x := range services {
		for p := range s.portsOf(x) {
			given[p] = none{}
		}
	}
	if len(given) == 0 {
		return false
	}
	shares := func(x id.ID) bool {
		if _, is := services[x]; is {
			return false
		}
		for p := range s.portsOf(x) {
			if _, has := given[p]; has {
				return true
			}
		}
		return false
	}
	return slices.ContainsFunc(s.Services, func(r Row[Service]) bool { return shares(r.ID) }) ||
		slices.ContainsFunc(s.Groups, func(r Row[Group]) bool { return !s.Services.Has(r.ID) && shares(r.ID) })
}

// portsOf returns the ports of a service on this node, also those at floating addresses. Some can occur twice.
func (s *State) portsOf(service id.ID) iter.Seq[NodePort] {
	return func(yield func(NodePort) bool) {
		for _, p := range s.Services.Get(service).Ports {
			if !yield(p.NodePort) {
				return
			}
		}
		for _, r := range s.Groups.Get(service).Tasks {
			for _, p := range r.Value.HostPorts {
				if r.Value.Node == s.Self && !yield(p.NodePort) {
					return
				}
			}
			for _, ports := range r.Value.FloatingPorts {
				if slices.ContainsFunc(ports, func(p Port) bool { return !yield(p.NodePort) }) {
					return
				}
			}
		}
	}
}
