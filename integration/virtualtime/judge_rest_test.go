package virtualtime

import (
	"fmt"
	"slices"
	"strings"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The rules for a swarm at rest.
const (
	ruleRuns      = "at rest, each task that some node could run does run"
	ruleExplained = "at rest, explain names each slot that does not serve and each successor that waits"
	ruleDeadline  = "after the deadline, no task serves on a node that it must leave"
	ruleProgress  = "at rest, an update is in progress only while a task cannot run"
)

const (
	// restTime is the time without progress after which a swarm is at rest. It is longer than a slow pull after a rejection
	// by each other worker.
	restTime = time.Minute
	// steadyTime is longer than any task runs that crashes. Loops of such tasks are no progress.
	steadyTime = 10 * time.Second
)

// A workingTest reports whether a container of the template starts on the host and keeps running.
type workingTest func(host, service string, tpl *modelv1.TaskTemplate) bool

// checkRest waits until the swarm is at rest, and checks the rules for that. via is a manager that runs.
func (j *judge) checkRest(via *host, works workingTest) {
	j.c.t.Helper()
	j.notef("wait for rest")
	j.awaitRest()
	defer func() { j.quiet = nil }()
	for svc := range j.state().Services() {
		s, findings := j.explain(via, svc.GetSpec().GetName())
		r := restingService{judge: j, s: s, svc: s.Service(id.Of(svc.GetId())), findings: findings, works: works}
		r.check()
	}
}

func (j *judge) awaitRest() {
	j.c.t.Helper()
	last, since := "", time.Now()
	for began := time.Now(); time.Since(since) < restTime; time.Sleep(time.Second) {
		j.review()
		if now := progressOf(j.state()); now != last {
			last, since, j.quiet = now, time.Now(), []*store.Snapshot{j.state()}
		}
		if time.Since(began) > 20*time.Minute {
			for svc := range j.state().Services() {
				j.logTrace(svc.GetSpec().GetName())
			}
			j.c.t.Fatal("the swarm is not at rest after 20 minutes")
		}
	}
}

// progressOf returns a text that changes with each progress of the swarm.
func progressOf(s *store.Snapshot) string {
	var text strings.Builder
	for t := range s.Tasks() {
		if serves(s, t) && time.Since(time.Unix(0, t.ObservedAt)) > steadyTime {
			fmt.Fprintln(&text, t.ID)
		}
	}
	for svc := range s.Services() {
		fmt.Fprintln(&text, svc.GetTarget(), svc.GetUpdate().GetState())
	}
	for n := range s.Nodes() {
		fmt.Fprintln(&text, n.GetStatus().GetState(), n.GetLeaveBy() > time.Now().UnixNano())
	}
	return text.String()
}

// explain returns the findings for a service, and the state that they are about.
func (j *judge) explain(via *host, service string) (s *store.Snapshot, findings []*controlv1.Finding) {
	j.c.t.Helper()
	j.c.until(time.Minute, "an explanation of a state that does not change meanwhile", func() bool {
		synctest.Wait()
		s, findings = j.state(), via.explain(service)
		return s == j.state()
	})
	j.review()
	return s, findings
}

// A restingService is a service in the state s, with the findings of explain.
type restingService struct {
	*judge
	s        *store.Snapshot
	svc      *modelv1.Service
	findings []*controlv1.Finding
	works    workingTest
}

func (r restingService) check() {
	service := id.Of(r.svc.GetId())
	slots := r.wantedSlots()
	if want := r.svc.GetSpec().GetReplicated().GetReplicas(); r.svc.GetSpec().GetGlobal() == nil && uint64(len(slots)) != want {
		r.faultf(ruleRuns, r.svc, "the service has %d slots, want %d", len(slots), want)
	}
	waits := false
	for _, at := range slots {
		waits = r.checkSlot(at) || waits
	}
	if isUpdating(r.svc) && !waits && r.svc.GetSpec().GetGlobal() == nil && r.throughoutRest(func(s *store.Snapshot) bool {
		return !slices.ContainsFunc(slices.Collect(s.TasksByService(service)), func(t *store.Task) bool { return t.Desired <= running && !serves(s, t) })
	}) {
		r.faultf(ruleProgress, r.svc, "all tasks serve; explain says %v", r.findings)
	}
	for t := range r.s.TasksByService(service) {
		if r.throughoutRest(func(s *store.Snapshot) bool {
			return serves(s, s.Task(t.ID)) && mustLeave(s, t) && s.Node(t.Node).GetLeaveBy() < time.Now().Add(-time.Second).UnixNano()
		}) {
			r.faultf(ruleDeadline, r.svc, "%s", describeTask(r.s, t))
		}
	}
}

func (r restingService) throughoutRest(ok func(*store.Snapshot) bool) bool {
	return !slices.ContainsFunc(r.quiet, func(s *store.Snapshot) bool { return !ok(s) })
}

// wantedSlots returns the slots that should have a task. A global service has one on each node that is not drained and
// satisfies the constraints of both its current and its target revision.
func (r restingService) wantedSlots() (slots []slot) {
	service := id.Of(r.svc.GetId())
	if r.svc.GetSpec().GetGlobal() == nil {
		return slotsOf(r.s, service)
	}
	for n := range r.s.Nodes() {
		if n.GetSpec().GetAvailability() != drainedNode && satisfies(n, r.template(r.svc.GetCurrent())) && satisfies(n, r.template(r.svc.GetTarget())) {
			slots = append(slots, slot{service: service, node: id.Of(n.GetId())})
		}
	}
	return slots
}

func (r restingService) template(number uint64) *modelv1.TaskTemplate {
	return r.s.Revision(id.Of(r.svc.GetId()), number).GetTemplate()
}

// checkSlot reports whether the slot waits for a task or for a successor.
func (r restingService) checkSlot(at slot) bool {
	waiting := at.tasks(r.s, func(s *store.Snapshot, t *store.Task) bool { return t.Desired <= running && !serves(s, t) })
	vacant := !at.has(r.s, serves)
	if !vacant && (len(waiting) == 0 || isPaused(r.svc) && !slices.ContainsFunc(waiting, (*store.Task).HoldsReplica)) {
		return false
	}
	if !r.names(at) {
		r.faultf(ruleExplained, r.svc, "%s is not in %v", at.name(r.s), r.findings)
	}
	revisions := []uint64{r.svc.GetCurrent(), r.svc.GetTarget()} // a slot without a task can get either
	if len(waiting) > 0 {
		newest := waiting[len(waiting)-1]
		if !vacant && newest.Observed == taskstate.Ready {
			return true // it is prepared, and waits for its turn
		}
		revisions = []uint64{newest.Revision}
	}
	for n := range r.s.Nodes() {
		node := id.Of(n.GetId())
		if (!at.global() || at.node == node) && !slices.ContainsFunc(revisions, func(number uint64) bool { return !r.couldRun(node, r.template(number)) }) {
			r.faultf(ruleRuns, r.svc, "%s could run r%v of %s; explain says %v", hostnameOf(r.s, node), revisions, at.name(r.s), r.findings)
		}
	}
	return true
}

// couldRun reports whether a node could have run a further task of the template during the whole rest.
func (r restingService) couldRun(node id.ID, tpl *modelv1.TaskTemplate) bool {
	return r.works(hostnameOf(r.s, node), r.svc.GetSpec().GetName(), tpl) && r.throughoutRest(func(s *store.Snapshot) bool {
		templates := []*modelv1.TaskTemplate{tpl}
		for t := range s.TasksByNode(node) {
			if !t.Terminal() {
				templates = append(templates, templateOf(s, t))
			}
		}
		n := s.Node(node)
		return acceptsTasks(n) && satisfies(n, tpl) && shortage(n, templates) == ""
	})
}

// names reports whether a finding is about a task of the slot, or names the node of a global slot.
func (r restingService) names(at slot) bool {
	return slices.ContainsFunc(r.findings, func(f *controlv1.Finding) bool {
		return at.global() && mentions(f, hostnameOf(r.s, at.node)) || slices.ContainsFunc(f.GetTasks(), func(task []byte) bool {
			t := r.s.Task(id.Of(task))
			return t != nil && slotOf(t) == at
		})
	})
}

func mentions(f *controlv1.Finding, text string) bool {
	return strings.Contains(f.GetCause(), text) || strings.Contains(strings.Join(f.GetEvidence(), "\n"), text)
}
