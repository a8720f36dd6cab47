package virtualtime

import (
	"fmt"
	"slices"
	"sync"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// What a keptJudge counts.
const (
	keptTask      = "kept task"
	endedKeptTask = "kept task that ends with its pin"
)

// A keptJudge checks each commit for the tasks that their pins keep on nodes that are down. It uses no code of the planners.
type keptJudge struct {
	mu     sync.Mutex // guards the fields below
	faults []string
	events []string
}

// hasPins reports whether t has pinned volumes, and all of them are still pinned to its node.
func hasPins(s *store.Snapshot, t *store.Task) bool {
	return len(t.Volumes) > 0 && !slices.ContainsFunc(t.Volumes, func(x id.ID) bool { return id.Of(s.Volume(x).GetNode()) != t.Node })
}

// mustBeKept reports whether t is a running replica with pins, and its node is down but may still run it.
func mustBeKept(s *store.Snapshot, t *store.Task) bool {
	n := s.Node(t.Node)
	isSilent := nodeState(s, t.Node) == down && n.GetStatus().GetFarewell() == modelv1.Farewell_FAREWELL_UNSPECIFIED && !s.AwaitsVolumes(n)
	return isSilent && t.Run == 0 && t.Desired == running && t.Observed == running && hasPins(s, t)
}

func (k *keptJudge) review(before, after *store.Snapshot) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for t := range after.Tasks() {
		old := before.Task(t.ID)
		switch {
		case old == nil:
		case !mustBeKept(before, old):
			if mustBeKept(after, t) {
				k.events = append(k.events, keptTask)
			}
		case hasPins(after, t):
			if t.Desired > running && !isSurplus(before, old) {
				k.faults = append(k.faults, fmt.Sprintf("%s is stopped although its pins hold it", describeTask(after, t)))
			}
		case t.Desired > running:
			k.events = append(k.events, endedKeptTask)
		case slices.ContainsFunc(t.Volumes, func(x id.ID) bool { return after.Volume(x) == nil }):
			k.faults = append(k.faults, fmt.Sprintf("%s outlasts the entry that ends its pin", describeTask(after, t)))
		}
	}
}

// checkKeptTasks reports the results of the judge, and checks that "ctl service ls" does not count a task on a lost host.
func (d *dataHistory) checkKeptTasks() {
	ctx, stop := d.c.within(commandTimeout)
	defer stop()
	resp, err := d.production.manager.control().GetService(ctx, &controlv1.GetServiceRequest{Ref: "db"})
	if err != nil {
		d.c.t.Fatalf("read the service: %v", err)
	}
	if got := resp.GetService().GetRunning(); got > 0 && len(d.production.manager.tasks("db", isWantedOnLostNode)) > 0 {
		d.fail("the task of the database is on a lost host, and the list shows %d running tasks", got)
	}
	d.kept.mu.Lock()
	defer d.kept.mu.Unlock()
	for _, fault := range d.kept.faults {
		d.fail("%s", fault)
	}
	for _, event := range d.kept.events {
		d.count(event)
	}
	d.kept.faults, d.kept.events = nil, nil
}

func isWantedOnLostNode(t *taskView) bool {
	return t.GetTask().GetDesired() == running && t.GetUnknownSince() != 0
}

// mustOutlastLoss reports whether t has the slot of a service, its node is down, and nothing but a successor can end t. An update can end an
// outdated task.
func (j *judge) mustOutlastLoss(after *store.Snapshot, t *store.Task) bool {
	isExempt := func(s *store.Snapshot) bool {
		o := s.Task(t.ID)
		return o == nil || o.Revision != s.Service(t.Service).GetTarget() || o.Observed != running || o.Role != modelv1.TaskRole_TASK_ROLE_INCUMBENT || shutsDown(s.Node(t.Node)) || mustLeave(s, o)
	}
	isSilent := nodeState(after, t.Node) == down && after.Node(t.Node).GetStatus().GetFarewell() != modelv1.Farewell_FAREWELL_LEAVING
	return isSilent && !after.Service(t.Service).GetSpec().GetExclusive() && !isExempt(after) && !j.recently(isExempt)
}
