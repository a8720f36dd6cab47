package virtualtime

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The rules that each commit must keep.
const (
	ruleSuccessor   = "a serving task stops only for a successor that runs or is prepared"
	ruleKept        = "a running task on a silent node that is down stops only for a successor that runs or is prepared"
	ruleOneAtATime  = "a task is released only when no other container of its slot may run"
	ruleParallelism = "planned work empties at most as many slots as the parallelism"
	ruleLastReplica = "before its deadline, a drain does not stop the last of several replicas"
	ruleRoom        = "the reservations and host ports of released tasks fit their node"
	ruleRevision    = "a new task has the target or the revision of its slot, and during a pause the latter"
	ruleEvidence    = "an update completes only after a new task has run for the monitoring time"
)

// plannedWork is what the judge remembers of earlier commits.
type plannedWork struct {
	// replaced has the serving tasks that were stopped for a successor.
	replaced map[id.ID]bool
	// emptied has the slots of those tasks until a task serves there, or a fault keeps the slot empty.
	emptied map[slot]bool
	// prepared has, for such a slot, the successor that was prepared at the stop.
	prepared map[slot]*store.Task
	// drained is true for such a slot if its task had to leave its node.
	drained map[slot]bool
	// revisions has the revision of the last task that had a slot to itself. It has a second one while a task that was to
	// overlap with that task is the only one.
	revisions map[slot][]uint64
	// longestRun has the longest time for which one task of a revision has run.
	longestRun map[revision]time.Duration
}

type revision struct {
	service id.ID
	number  uint64
}

func newPlannedWork() plannedWork {
	return plannedWork{replaced: map[id.ID]bool{}, emptied: map[slot]bool{}, prepared: map[slot]*store.Task{}, drained: map[slot]bool{},
		revisions: map[slot][]uint64{}, longestRun: map[revision]time.Duration{}}
}

func (j *judge) checkCommit(c commit) {
	var changed, stopped []*store.Task
	for t := range c.after.Tasks() {
		old := c.before.Task(t.ID)
		if old != nil && old.Observed == running {
			r := revision{t.Service, t.Revision}
			j.longestRun[r] = max(j.longestRun[r], c.after.LogTime().Sub(time.Unix(0, old.ObservedAt)))
		}
		if old == t {
			continue
		}
		changed = append(changed, t)
		if old == nil {
			j.checkRevision(c.after, t)
		}
		if isReleased(t) && !isReleased(old) {
			j.checkRelease(c.after, t)
			j.checkRoom(c.after, t)
		}
		if old != nil && old.Desired == running && t.Desired == taskstate.Shutdown && j.mustOutlastLoss(c.after, t) {
			j.checkSuccessor(ruleKept, c.after, t)
		}
		if serves(c.before, old) && t.Desired > running && !t.Terminal() && !j.needsNoSuccessor(c.after, t) {
			j.replaced[t.ID], j.emptied[slotOf(t)], stopped = true, true, append(stopped, t)
			j.drained[slotOf(t)] = mustLeave(c.before, t)
			j.prepared[slotOf(t)] = cmp.Or(slotOf(t).tasks(c.after, func(_ *store.Snapshot, o *store.Task) bool { return o.Desired == taskstate.Ready })...)
		}
	}
	j.remember(c.after, changed)
	for _, t := range stopped {
		j.checkSuccessor(ruleSuccessor, c.after, t)
		if j.emptied[slotOf(t)] {
			j.checkParallelism(c.after, t)
			j.checkLastReplica(c.after, t, stopped)
		}
	}
	for svc := range c.after.Services() {
		j.checkEvidence(c, svc)
		j.forgetSlotsWithoutNode(c, svc)
	}
}

// remember updates the slots of the changed tasks, and forgets the empty slots that are not due to planned work.
func (j *judge) remember(s *store.Snapshot, changed []*store.Task) {
	for _, t := range changed {
		at := slotOf(t)
		if !j.replaced[t.ID] && hasFailed(t) && t.Desired <= running {
			delete(j.emptied, at) // the failure action decides whether the work continues
		}
		live := at.tasks(s, func(_ *store.Snapshot, t *store.Task) bool { return t.Desired == running && !t.Terminal() })
		switch {
		case !at.has(s, isKept):
			delete(j.revisions, at)
		case len(live) != 1:
		case live[0].Role == modelv1.TaskRole_TASK_ROLE_OVERLAPPING:
			j.revisions[at] = append(j.revisions[at], live[0].Revision)
		default:
			j.revisions[at] = []uint64{live[0].Revision}
		}
	}
	maps.DeleteFunc(j.emptied, func(at slot, _ bool) bool {
		return at.has(s, serves) || !at.has(s, isKept) || at.global() && !acceptsTasks(s.Node(at.node)) || j.hasLostItsNode(s, at)
	})
}

// hasLostItsNode reports whether the node that had prepared the successor of an empty slot is down or was taken from it,
// and no other one has room. Such a slot can wait for ever.
func (j *judge) hasLostItsNode(s *store.Snapshot, at slot) bool {
	next := j.prepared[at]
	return next != nil && at.has(s, lacksNode) && (!acceptsTasks(s.Node(next.Node)) || mustLeave(s, next))
}

// forgetSlotsWithoutNode forgets the empty slots of svc whose task finds no node, if svc has got another target. Such a
// slot counts for the work that has emptied it, but does not block later updates: it can wait for ever.
func (j *judge) forgetSlotsWithoutNode(c commit, svc *modelv1.Service) {
	maps.DeleteFunc(j.emptied, func(at slot, _ bool) bool {
		return at.service == id.Of(svc.GetId()) && at.has(c.after, func(s *store.Snapshot, t *store.Task) bool {
			return lacksNode(s, t) && t.Revision != svc.GetTarget()
		})
	})
}

// needsNoSuccessor reports whether t may stop although its slot then has no task: it is lost, surplus or one of the last
// tasks of a drain.
func (j *judge) needsNoSuccessor(after *store.Snapshot, t *store.Task) bool {
	lost := func(s *store.Snapshot) bool {
		return nodeState(s, t.Node) == down || shutsDown(s.Node(t.Node)) || hasNoLease(s, t)
	}
	return lost(after) || j.recently(func(s *store.Snapshot) bool {
		if s.Task(t.ID) == nil {
			return false
		}
		deadline := s.Node(t.Node).GetLeaveBy()
		return lost(s) || !isKept(s, t) && isSurplus(s, t) ||
			mustLeave(s, t) && (deadline <= after.LogTime().UnixNano() || (deadline != never || slotOf(t).global()) && isLastToLeave(s, t))
	})
}

// isSurplus reports whether the service of t has too many slots, or an update takes a global service from the node of t.
func isSurplus(s *store.Snapshot, t *store.Task) bool {
	svc := s.Service(t.Service)
	if svc.GetRemoving() {
		return true
	}
	if !slotOf(t).global() {
		return uint64(len(slotsOf(s, t.Service))) > svc.GetSpec().GetReplicated().GetReplicas()
	}
	target := s.Revision(t.Service, svc.GetTarget()).GetTemplate()
	return !satisfies(s.Node(t.Node), target) && !slices.Equal(target.GetPlacement().GetConstraints(), templateOf(s, t).GetPlacement().GetConstraints())
}

// isLastToLeave reports whether t is stranded and its turn has come: after the tasks that can move, and global tasks last.
func isLastToLeave(s *store.Snapshot, t *store.Task) bool {
	return isStranded(s, t) && !slices.ContainsFunc(slices.Collect(s.TasksByNode(t.Node)), func(o *store.Task) bool {
		return serves(s, o) && mustLeave(s, o) && !slotOf(o).global() && (slotOf(t).global() || !isStranded(s, o))
	})
}

// policyAllows reports whether ok holds for a policy of a service that can apply to the commit under review.
func (j *judge) policyAllows(after *store.Snapshot, service id.ID, ok func(*modelv1.UpdateConfig) bool) bool {
	allows := func(s *store.Snapshot) bool {
		return s.Service(service) != nil && slices.ContainsFunc(policiesOf(s, s.Service(service)), ok)
	}
	return allows(after) || j.recently(allows)
}

func (j *judge) checkSuccessor(rule string, after *store.Snapshot, t *store.Task) {
	succeeds := func(s *store.Snapshot, o *store.Task) bool {
		prepared := o.Desired == taskstate.Ready && o.Observed == taskstate.Ready && nodeState(s, o.Node) == ready
		now := after.Task(o.ID)
		return o.ID != t.ID && (serves(s, o) || prepared) && now != nil && now.Desired <= running
	}
	if !j.recently(func(s *store.Snapshot) bool { return slotOf(t).has(s, succeeds) }) && !j.policyAllows(after, t.Service, (*modelv1.UpdateConfig).GetNoPrepare) {
		j.faultf(rule, after.Service(t.Service), "%s has no such successor", describeTask(after, t))
	}
}

func (j *judge) checkRelease(after *store.Snapshot, t *store.Task) {
	svc := after.Service(t.Service)
	exclusive := svc.GetSpec().GetExclusive()
	wasHeld := j.recently(func(s *store.Snapshot) bool { return s.Task(t.ID) != nil && s.Task(t.ID).Held() })
	startsFirst := j.policyAllows(after, t.Service, func(p *modelv1.UpdateConfig) bool { return p.GetOrder() == startFirst })
	if !exclusive && !wasHeld && (startsFirst || j.recently(func(s *store.Snapshot) bool { return replacesLastTask(s, t) })) {
		return
	}
	for _, o := range slotOf(t).tasks(after, func(_ *store.Snapshot, o *store.Task) bool { return o.ID != t.ID && occupiesNode(o) }) {
		gone := j.recently(func(s *store.Snapshot) bool { return nodeState(s, o.Node) == down })
		if exclusive {
			gone = hasNoLease(after, o)
		}
		if !gone {
			j.faultf(ruleOneAtATime, svc, "%s is released beside %s", describeTask(after, t), describeTask(after, o))
		}
	}
}

// replacesLastTask reports whether t is in the only slot of several that serves steadily, and needs no port of its host.
func replacesLastTask(s *store.Snapshot, t *store.Task) bool {
	for o := range s.TasksByService(t.Service) {
		if slotOf(o) != slotOf(t) && serves(s, o) && (o.Memory == nil || s.Now().Sub(time.Unix(0, o.RanAt)) > 3*steadyTime) {
			return false
		}
	}
	svc := s.Service(t.Service)
	return svc.GetSpec().GetReplicated().GetReplicas() > 1 && len(s.Revision(t.Service, svc.GetTarget()).GetTemplate().GetHostPorts()) == 0
}

func (j *judge) checkParallelism(after *store.Snapshot, t *store.Task) {
	var empty []string
	for at := range j.emptied {
		// A slot without a node can wait for ever, so it blocks only the kind of work that has emptied it.
		if at.service == t.Service && (j.drained[at] == j.drained[slotOf(t)] || !at.has(after, lacksNode)) {
			empty = append(empty, at.name(after))
		}
	}
	if !j.policyAllows(after, t.Service, func(p *modelv1.UpdateConfig) bool {
		return p.GetParallelism() == 0 || uint64(len(empty)) <= p.GetParallelism()
	}) {
		j.faultf(ruleParallelism, after.Service(t.Service), "after the stop of %s, %v have no serving task", describeTask(after, t), empty)
	}
}

// checkLastReplica allows that an update stops the last task in the same commit, as its parallelism decides.
func (j *judge) checkLastReplica(after *store.Snapshot, t *store.Task, stopped []*store.Task) {
	if slices.ContainsFunc(stopped, func(o *store.Task) bool {
		return o.Service == t.Service && j.emptied[slotOf(o)] && !j.drained[slotOf(o)]
	}) {
		return
	}
	if !j.recently(func(s *store.Snapshot) bool {
		return s.Task(t.ID) != nil && !mustLeave(s, t) || s.Service(t.Service).GetSpec().GetReplicated().GetReplicas() < 2 ||
			slices.ContainsFunc(slices.Collect(s.TasksByService(t.Service)), func(o *store.Task) bool { return serves(s, o) && !j.replaced[o.ID] })
	}) {
		j.faultf(ruleLastReplica, after.Service(t.Service), "%s was the last one that served", describeTask(after, t))
	}
}

func (j *judge) checkRoom(after *store.Snapshot, t *store.Task) {
	var templates []*modelv1.TaskTemplate
	for o := range after.TasksByNode(t.Node) {
		if occupiesNode(o) && !hasNoLease(after, o) {
			templates = append(templates, templateOf(after, o))
		}
	}
	if lacks := shortage(after.Node(t.Node), templates); lacks != "" {
		j.faultf(ruleRoom, after.Service(t.Service), "the node lacks %s for %s", lacks, describeTask(after, t))
	}
}

func (j *judge) checkRevision(after *store.Snapshot, t *store.Task) {
	own, known := j.revisions[slotOf(t)]
	allows := func(s *store.Snapshot) bool {
		svc := s.Service(t.Service)
		return t.Revision == svc.GetTarget() && !isPaused(svc) || t.Revision == svc.GetPrevious() && rollbackIsDue(s, svc) ||
			!known && t.Revision == svc.GetCurrent()
	}
	if !slices.Contains(own, t.Revision) && !allows(after) && !j.recently(allows) {
		j.faultf(ruleRevision, after.Service(t.Service), "%s is new in a slot with the revision %v", describeTask(after, t), own)
	}
}

func (j *judge) checkEvidence(c commit, svc *modelv1.Service) {
	service := id.Of(svc.GetId())
	old := c.before.Service(service)
	if svc.GetUpdate().GetState() != modelv1.UpdateState_UPDATE_STATE_COMPLETED || old.GetCurrent() == svc.GetCurrent() {
		return
	}
	ran := j.longestRun[revision{service, svc.GetCurrent()}]
	if !j.recently(func(s *store.Snapshot) bool { return s.ServiceCount(service).Wanted == 0 }) &&
		!j.policyAllows(c.after, service, func(p *modelv1.UpdateConfig) bool { return int64(ran) >= p.GetMonitor() }) {
		j.faultf(ruleEvidence, svc, "no task of r%d has run for longer than %v", svc.GetCurrent(), ran)
	}
}
