package store

import (
	"cmp"

	"github.com/skep-project/skep/internal/id"
)

// A ServiceCount is the number of tasks of a service. The store maintains it, so that
// reading a service's status does not walk its tasks.
type ServiceCount struct {
	// Wanted counts the tasks that are meant to run and have not ended, without held ones. Running counts
	// those of them that are available, even if their node is lost.
	Wanted, Running int
}

// plus returns c with by added to each counter that includes t. A nil task changes nothing.
func (c ServiceCount) plus(t *Task, by int) ServiceCount {
	if !t.HoldsReplica() || t.Held() {
		return c
	}
	c.Wanted += by
	if t.Available() {
		c.Running += by
	}
	return c
}

// serviceTasks is the table row with the count of one service.
type serviceTasks struct {
	service id.ID
	ServiceCount
}

func serviceTaskOrders() []order[*serviceTasks] {
	return []order[*serviceTasks]{{
		less: func(a, b *serviceTasks) bool { return id.Compare(a.service, b.service) < 0 },
		rank: func(c *serviceTasks) uint64 { return rankOf(c.service[:]) },
	}}
}

// count updates the counters after a task changed from old to now. Either may be nil.
func (s *state) count(old, now *Task) {
	by := 0
	if old != nil && old.UnderWay() {
		by--
	}
	if now != nil && now.UnderWay() {
		by++
	}
	turn := ServiceCount{}.plus(old, -1).plus(now, 1)
	if by == 0 && turn == (ServiceCount{}) {
		return
	}
	service := cmp.Or(old, now).Service
	s.addCountChange(by, service, turn)
	s.undo = append(s.undo, func() { s.addCountChange(-by, service, ServiceCount{-turn.Wanted, -turn.Running}) })
}

func (s *state) addCountChange(underWay int, service id.ID, by ServiceCount) {
	s.underWay += underWay
	if by == (ServiceCount{}) {
		return
	}
	if s.countChanges == nil {
		s.countChanges = make(map[id.ID]ServiceCount)
	}
	c := s.countChanges[service]
	s.countChanges[service] = ServiceCount{c.Wanted + by.Wanted, c.Running + by.Running}
}

// applyCountChanges writes the pending changes into the table, once per service and entry.
func (s *state) applyCountChanges() {
	for service, by := range s.countChanges {
		c := serviceTasks{service: service, ServiceCount: s.countOf(service)}
		c.Wanted, c.Running = c.Wanted+by.Wanted, c.Running+by.Running
		if c.ServiceCount == (ServiceCount{}) {
			s.taskCounts.delete(&c)
		} else {
			s.taskCounts.set(&c)
		}
	}
	s.countChanges = nil
}

func (s *state) countOf(service id.ID) ServiceCount {
	c, ok := s.taskCounts.get(&serviceTasks{service: service})
	if !ok {
		return ServiceCount{}
	}
	return c.ServiceCount
}

// ServiceCount returns the counts of a service in constant time. In a transaction they
// are those of its base.
func (s *Snapshot) ServiceCount(service id.ID) ServiceCount { return s.state.countOf(service) }
