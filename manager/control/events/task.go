package events

import (
	"cmp"
	"strconv"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// intermediateActions contains the actions of tasks that most users do not need: the states before
// RUNNING, the creation and the deletion. A filter must ask for them.
var intermediateActions = map[string]bool{
	"create": true, "assigned": true, "accepted": true, "preparing": true, "ready": true, "starting": true, "destroy": true,
}

// A taskEvent holds the data from which toEntry builds the event of a task.
type taskEvent struct {
	// task is the new state of the task, or the last one if the task was deleted.
	task    *store.Task
	action  string
	details *taskDetails
	node    string // name of the node; "" if the task has no node or the node no name
}

// taskDetails holds the data of the service and the revision for the events of their tasks.
type taskDetails struct {
	service  id.ID
	revision uint64
	name     string            // of the service
	labels   map[string]string // of the container; shared with the state
}

// toEntry builds the entry of the event.
func (e *taskEvent) toEntry() Entry {
	t, name := e.task, e.details.name+"."
	if t.Slot != 0 {
		name += decimal(t.Slot)
	} else {
		name += cut(cmp.Or(e.node, t.Node.String()), maxAttribute)
	}
	event := &controlv1.Event{Type: TypeTask, Action: e.action, Id: t.ID.Bytes(), Name: name, Reason: oneLine(e.reason()),
		Attributes: map[string]string{"service": cut(e.details.name, maxAttribute)}}
	if !t.Node.IsZero() {
		event.Attributes["node"] = cut(cmp.Or(e.node, t.Node.Short()), maxAttribute)
	}
	if t.Slot == 0 { // two nodes can have one name, and Docker names such a task by the id
		event.Attributes["nodeid"] = t.Node.String()
	}
	if e.action == taskstate.Name(t.Observed) && t.Terminal() && t.Detail != nil && t.Detail.ExitCode != nil {
		event.Attributes["exitcode"] = strconv.Itoa(int(t.Detail.GetExitCode()))
	}
	return Entry{Event: event, Labels: e.details.labels, Node: t.Node, Service: t.Service}
}

func (e *taskEvent) reason() string {
	switch e.action {
	case create, destroy:
		return ""
	case pending:
		return e.task.Reason
	case withdrawn:
		return e.task.Readiness().GetReason()
	}
	return e.task.ErrorText()
}

// size returns the approximate memory use in bytes, including the task record.
func (e *taskEvent) size() int {
	return 250 + len(e.task.Reason) + len(e.task.Detail.GetError()) + len(e.task.Readiness().GetReason())
}

// These actions of tasks are not task states. A pending event follows each change of the
// reason for which a task waits.
const (
	create   = "create"
	destroy  = "destroy"
	pending  = "pending"
	dataLeft = "data-left"
	// A returned event follows a withdrawn one when the task passes its health check.
	withdrawn = "withdrawn"
	returned  = "returned"
)

// task adds the events of a changed task.
func (eb *eventBuilder) task(old, t *store.Task) {
	switch {
	case old == nil && t == nil:
	case old == nil:
		eb.addTaskEvent(t, create)
		if t.Node.IsZero() && t.Reason != "" {
			eb.addTaskEvent(t, pending)
		}
	case t == nil:
		eb.addTaskEvent(old, destroy)
	default:
		if t.Node.IsZero() && t.Reason != old.Reason && t.Reason != "" && !t.Terminal() {
			eb.addTaskEvent(t, pending)
		}
		if !old.HadContainer() && t.HadContainer() {
			eb.leftData(t)
		}
		if old.Observed != t.Observed {
			eb.addTaskEvent(t, taskstate.Name(t.Observed))
		}
		if t.Withdrawn() && !old.Withdrawn() {
			eb.addTaskEvent(t, withdrawn)
		}
		if t.Available() && old.Withdrawn() {
			eb.addTaskEvent(t, returned)
		}
	}
}

// leftData adds an event if the latest data of the slot of t is on another node.
func (eb *eventBuilder) leftData(t *store.Task) {
	data, isLatest := reconcile.LeftData(eb.before, t)
	if !isLatest {
		return
	}
	e := (&taskEvent{task: t, details: eb.detailsOf(t), node: nodeName(eb.nodeAt(t.Node))}).toEntry()
	former := cmp.Or(nodeName(eb.nodeAt(data.Node)), data.Node.Short())
	eb.add(e, dataLeft, "earlier data of volume "+data.Volume+" is on "+former, e.Event.GetAttributes())
}

// addTaskEvent adds an event with the given action.
func (eb *eventBuilder) addTaskEvent(t *store.Task, action string) {
	e := taskEvent{task: t, action: action, details: eb.detailsOf(t)}
	if !t.Node.IsZero() {
		e.node = nodeName(eb.nodeAt(t.Node))
	}
	eb.out = append(eb.out, bufferedEvent{index: eb.index, at: eb.at, task: e})
}

// detailsOf returns the data of the task's service and revision.
func (eb *eventBuilder) detailsOf(t *store.Task) *taskDetails {
	if l := eb.lastDetails; l != nil && l.service == t.Service && l.revision == t.Revision {
		return l
	}
	svc := eb.after.Service(t.Service)
	if svc == nil {
		svc = eb.before.Service(t.Service)
	}
	eb.lastDetails = &taskDetails{
		service: t.Service, revision: t.Revision, name: svc.GetSpec().GetName(),
		labels: eb.after.Revision(t.Service, t.Revision).GetTemplate().GetContainer().GetLabels(),
	}
	return eb.lastDetails
}
