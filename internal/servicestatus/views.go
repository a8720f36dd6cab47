package servicestatus

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/slot"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// FromViews returns the status of a service with its slots, from the answers of ListServices, ListTasks and ListNodes. node returns
// nil for a node that the caller does not know. now is log time.
//
// A client cannot tell which nodes satisfy the constraints of a global service. So a node without a task has no name in the result.
func FromViews(view *controlv1.ServiceView, tasks []*controlv1.TaskView, node func(id.ID) *modelv1.Node, now int64) *controlv1.ServiceStatus {
	facts := viewFacts{view, make(map[id.ID]*controlv1.TaskView, len(tasks)), map[id.ID]Node{}}
	in := Input{Service: view.GetService(), Now: now, Facts: facts, WithSlots: true}
	isGlobal, run := servicemode.HasNodeSlots(in.Service.GetSpec()), servicemode.LastRun(in.Service).GetNumber()
	members := map[id.ID]bool{}
	for _, v := range tasks {
		t := slot.FromList(v)
		n := node(t.Node)
		facts.tasks[t.ID] = v
		facts.addNode(t.Node, n, v)
		if isGlobal && !in.isJob() && t.Observed == taskstate.Running && t.Desired == taskstate.Shutdown && facts.nodes[t.Node].isDown() {
			t.Desired = taskstate.Running // it awaits its node, and lists show it as shut down
		}
		in.Tasks = append(in.Tasks, t)
		availability := n.GetSpec().GetAvailability()
		if isGlobal && t.Desired != taskstate.Remove && t.Run == run && !members[t.Node] && availability != modelv1.Availability_AVAILABILITY_DRAIN {
			m := Member{ID: t.Node, IsPaused: availability == modelv1.Availability_AVAILABILITY_PAUSE}
			if m.IsPaused {
				m.Refusal = "is paused"
			} else if n != nil && nodefault.Restricting(n, nodefault.NoNewTasks) != nil {
				m.Refusal = "has a fault"
			}
			members[t.Node], in.Members = true, append(in.Members, m)
		}
	}
	for total := view.GetLeftOut() + cmp.Or(view.GetCompletions(), view.GetDesired()); isGlobal && uint64(len(in.Members)) < total; {
		m := Member{ID: id.ID{0xff}}
		binary.BigEndian.PutUint64(m.ID[8:], uint64(len(in.Members)))
		if total-uint64(len(in.Members)) <= view.GetLeftOut() && in.Service.GetRefusal() == "" {
			m.Refusal = "gets no task"
		}
		facts.nodes[m.ID], in.Members = Node{Name: "a node"}, append(in.Members, m)
	}
	restoreLastEnds(in.Tasks)
	return Of(in).ServiceStatus
}

// restoreLastEnds gives the desired state back to the newest task of each slot if that has ended by itself. Lists show it as shut
// down, and [slot.FromList] cannot tell that of a task which was a held successor first.
func restoreLastEnds(tasks []slot.Task) {
	slices.SortFunc(tasks, func(a, b slot.Task) int { return compareTasks(&a, &b) })
	for i := range tasks {
		t := &tasks[i]
		isNewest := i+1 == len(tasks) || compareSlots(t, &tasks[i+1]) != 0
		endedUnasked := t.Ended() && t.DesiredAt < t.ObservedAt && t.Observed != taskstate.Shutdown && t.Observed != taskstate.Orphaned
		if isNewest && endedUnasked && t.Desired == taskstate.Shutdown && t.Reason == "" {
			t.Desired = taskstate.Running
		}
	}
}

func (in *Input) isJob() bool { return servicemode.IsJob(in.Service.GetSpec()) }

type viewFacts struct {
	service *controlv1.ServiceView
	tasks   map[id.ID]*controlv1.TaskView
	nodes   map[id.ID]Node
}

// addNode notes the node of the task v. n is nil if the caller does not know that node.
func (f viewFacts) addNode(x id.ID, n *modelv1.Node, v *controlv1.TaskView) {
	known := f.nodes[x]
	known.Name, known.Status = v.GetNodeName(), cmp.Or(n.GetStatus(), known.Status)
	switch since := v.GetUnknownSince(); {
	case since == 0:
	case n == nil:
		known.Status = &modelv1.NodeStatus{LostSince: since}
	case since == n.GetStatus().GetRebootedAt():
		known.RebootedAt = since
	}
	f.nodes[x] = known
}

func (f viewFacts) Node(x id.ID) Node                { return f.nodes[x] }
func (f viewFacts) Task(x id.ID) *controlv1.TaskView { return f.tasks[x] }

func (f viewFacts) Template(svc *modelv1.Service, revision uint64) *modelv1.TaskTemplate {
	switch revision {
	case svc.GetTarget():
		return f.service.GetTemplate()
	case svc.GetPrevious():
		return f.service.GetPreviousTemplate()
	}
	return nil
}

// DesiredTasks returns the number of tasks that a service should run. A global service should run one also on the nodes that it
// leaves out. For a job, these nodes count among the completions.
func DesiredTasks(v *controlv1.ServiceView) uint64 {
	if servicemode.IsJob(v.GetService().GetSpec()) {
		return v.GetDesired()
	}
	return v.GetDesired() + v.GetLeftOut()
}
