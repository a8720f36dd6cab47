package virtualtime

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// planAge is the greatest age of the state on which the leader bases a plan. A node or service can change before the
	// plan is committed, so a decision is right if a state of this period justifies it.
	planAge = 250 * time.Millisecond
	// maxCommitsAtOnce is far more than any step causes at one instant.
	maxCommitsAtOnce = 2000
	// traceLines is the number of lines before a fault that the judge prints.
	traceLines = 70
)

// A judge checks the way that the managers take: every committed change of the state must keep the rules in
// judge_rules_test.go. It reads only stored objects, and uses no code of the planners. It does not support jobs, volumes,
// conditions of nodes or restores.
type judge struct {
	c *cluster

	mu      sync.Mutex      // guards the fields below
	newest  *store.Snapshot // of all managers
	pending []commit        // not reviewed yet

	// recent has the states of the last planAge before the commit under review, oldest first.
	recent []*store.Snapshot
	// quiet has the states since the swarm has come to rest. It is nil unless checkRest waits for that.
	quiet []*store.Snapshot
	trace []traceLine
	// reported has the rule and the service of each fault. Later faults of the same kind often follow from the first.
	reported map[[2]string]bool
	plannedWork
}

// A commit is the change of one log index, or a note of the test.
type commit struct {
	at            time.Time
	before, after *store.Snapshot
	note          string
}

// A traceLine describes a change. Its service is empty if it concerns all.
type traceLine struct{ service, text string }

// withJudge runs a test like inBubble, and has a judge review all of its changes.
func withJudge(t *testing.T, test func(t *testing.T, c *cluster, j *judge)) {
	t.Helper()
	inBubble(t, func(t *testing.T, c *cluster) {
		j := &judge{c: c, reported: make(map[[2]string]bool), plannedWork: newPlannedWork()}
		c.observer = j
		defer j.review()
		test(t, c, j)
	})
}

// Published implements store.Observer. Each manager publishes each index, and the first one counts.
func (j *judge) Published(before, after *store.Snapshot, _ []store.Change) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.newest == nil || after.Index() > j.newest.Index() {
		j.newest, j.pending = after, append(j.pending, commit{at: time.Now(), before: before, after: after})
	}
	if n := len(j.pending); n > maxCommitsAtOnce && j.pending[n-maxCommitsAtOnce].at.Equal(time.Now()) {
		panic(j.c.t.Name() + ": the managers commit without end") // virtual time stands still, so the test cannot go on
	}
}

// Restored implements store.Observer. Another manager has published the changes that lead to the state.
func (j *judge) Restored(*store.Snapshot) {}

// state returns the newest committed state.
func (j *judge) state() *store.Snapshot {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.newest
}

// notef adds a step of the test to the trace.
func (j *judge) notef(format string, args ...any) {
	note := fmt.Sprintf(format, args...)
	j.c.t.Logf("t=%v HISTORY %s", time.Since(j.c.log.began), note)
	j.mu.Lock()
	defer j.mu.Unlock()
	j.pending = append(j.pending, commit{at: time.Now(), note: note})
}

// takeCommits returns the commits since the last call.
func (j *judge) takeCommits() []commit {
	j.mu.Lock()
	defer j.mu.Unlock()
	commits := j.pending
	j.pending = nil
	return commits
}

// review checks the commits since the last review.
func (j *judge) review() {
	for _, c := range j.takeCommits() {
		if c.note != "" {
			j.tracef(c, "", "STEP %s", c.note)
			continue
		}
		j.recent = append(j.recent, c.before)
		for len(j.recent) > 1 && c.after.LogTime().Sub(j.recent[1].LogTime()) > planAge {
			j.recent = j.recent[1:]
		}
		if j.quiet != nil {
			j.quiet = append(j.quiet, c.after)
		}
		j.traceCommit(c)
		j.checkCommit(c)
	}
}

// traceOnly adds the commits since the last call to the trace, and does not check them.
func (j *judge) traceOnly() {
	for _, c := range j.takeCommits() {
		if c.note != "" {
			j.tracef(c, "", "STEP %s", c.note)
		} else {
			j.traceCommit(c)
		}
	}
}

// recently reports whether ok holds for a state on which the commit under review can be based.
func (j *judge) recently(ok func(*store.Snapshot) bool) bool {
	return slices.ContainsFunc(j.recent, ok)
}

// faultf fails the test, and prints what has led to the fault.
func (j *judge) faultf(rule string, svc *modelv1.Service, format string, args ...any) {
	name := svc.GetSpec().GetName()
	if key := [2]string{rule, name}; !j.reported[key] {
		j.reported[key] = true
		j.c.t.Errorf("BROKEN RULE %q: %s\n%s", rule, fmt.Sprintf(format, args...), j.traceOf(name))
	}
}

// logTrace prints the last changes that concern a service.
func (j *judge) logTrace(service string) {
	j.review()
	j.c.t.Logf("the last changes of %s:\n%s", service, j.traceOf(service))
}

func (j *judge) traceOf(service string) string {
	var lines []string
	for _, l := range j.trace {
		if l.service == "" || l.service == service {
			lines = append(lines, l.text)
		}
	}
	return strings.Join(lines[max(0, len(lines)-traceLines):], "\n")
}

func (j *judge) tracef(c commit, service, format string, args ...any) {
	j.trace = append(j.trace, traceLine{service, fmt.Sprintf("%8.3fs ", c.at.Sub(j.c.log.began).Seconds()) + fmt.Sprintf(format, args...)})
}

func (j *judge) traceCommit(c commit) {
	for n := range c.after.Nodes() {
		if old := c.before.Node(id.Of(n.GetId())); old != n && j.describeNode(old) != j.describeNode(n) {
			j.tracef(c, "", "%s", j.describeNode(n))
		}
	}
	for svc := range c.after.Services() {
		if old := c.before.Service(id.Of(svc.GetId())); old != svc && describeService(old) != describeService(svc) {
			j.tracef(c, svc.GetSpec().GetName(), "%s", describeService(svc))
		}
	}
	for t := range c.after.Tasks() {
		old := c.before.Task(t.ID)
		passing := t.Observed > taskstate.Assigned && t.Observed < running && t.Observed != t.Desired
		if old != t && (old == nil || !passing || old.DecidedIndex != t.DecidedIndex) {
			j.tracef(c, c.after.Service(t.Service).GetSpec().GetName(), "  %s", describeTask(c.after, t))
		}
	}
}

func (j *judge) describeNode(n *modelv1.Node) string {
	text := fmt.Sprintf("node %s: %v %v %v", n.GetDescription().GetHostname(), n.GetStatus().GetState(), n.GetSpec().GetAvailability(), n.GetSpec().GetLabels())
	for _, c := range n.GetStatus().GetConditions() {
		text += ", " + strings.TrimPrefix(c.GetType().String(), "NODE_CONDITION_TYPE_")
	}
	if count := len(n.GetStatus().GetUnresponsiveTasks()); count > 0 {
		text += fmt.Sprintf(", %d unresponsive tasks", count)
	}
	if f := n.GetStatus().GetDataPathFault(); f != nil {
		text += fmt.Sprintf(", unreachable: %v, stuck: %v, %d lost peers", f.GetUnreachable(), f.GetStuck(), len(f.GetLostPeers()))
	}
	switch by := n.GetLeaveBy(); by {
	case 0:
		return text
	case never:
		return text + ", no deadline"
	default:
		return fmt.Sprintf("%s, deadline at %.3fs", text, time.Unix(0, by).Sub(j.c.log.began).Seconds())
	}
}

func describeService(svc *modelv1.Service) string {
	return fmt.Sprintf("service %s: current r%d, target r%d, %s", svc.GetSpec().GetName(), svc.GetCurrent(), svc.GetTarget(), cmp.Or(svc.GetUpdate().GetMessage(), "no update"))
}

func describeTask(s *store.Snapshot, t *store.Task) string {
	return strings.TrimSpace(fmt.Sprintf("%s (%s r%d %s) on %s: desired %s, is %s %s %s", slotOf(t).name(s), t.ID.Short(), t.Revision,
		strings.ToLower(strings.TrimPrefix(t.Role.String(), "TASK_ROLE_")), cmp.Or(hostnameOf(s, t.Node), "no node"),
		taskstate.Name(t.Desired), taskstate.Name(t.Observed), t.Status().GetError(), t.Reason))
}

func hostnameOf(s *store.Snapshot, node id.ID) string {
	return s.Node(node).GetDescription().GetHostname()
}
