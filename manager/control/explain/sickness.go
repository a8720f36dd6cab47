package explain

import (
	"fmt"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/sickness"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// unresponsive returns the reason of t, which may be nil, if its node cannot observe, start or stop it.
func (e *explainer) unresponsive(t *store.Task) reason {
	if t == nil || t.Terminal() {
		return reason{}
	}
	u := sickness.OfTask(e.snap.Node(t.Node).GetStatus(), t.ID)
	if u == nil {
		return reason{}
	}
	next := "it is not replaced now, because no healthy node can take it, or most nodes are sick"
	switch {
	case t.Desired > taskstate.Running:
		next = "its node tries to stop it"
	case t.Slot == 0, len(t.Volumes) > 0, len(reconcile.LocalVolumes(e.snap, t)) > 0:
		next = "it waits for the repair, because it belongs to this node"
	case !u.GetProgramEnded() && reconcile.WritesData(e.snap, t):
		next = "it is not replaced while its program may write data; if you switch the host off, it is replaced without the data of that host"
	case !u.GetStuck():
		next = "if that lasts for a minute, another node can take over"
	}
	return reason{rank: rankFailing, text: sickness.TaskText(e.nodeName(t.Node), u), command: "ctl explain " + e.nodeRef(t.Node), evidence: []string{next, nodefault.Repair(u.GetCause())}}
}

// unresponsiveTasks returns a line for each of the first tasks that a node cannot observe, start or stop.
func (e *explainer) unresponsiveTasks(n *modelv1.Node) (lines []string) {
	const maxNamed = 5
	all := n.GetStatus().GetUnresponsiveTasks()
	for _, u := range all[:min(len(all), maxNamed)] {
		if t := e.snap.Task(id.Of(u.GetTask())); t != nil {
			lines = append(lines, fmt.Sprintf("%s, with the id %s, since %s", display.TaskName(e.snap, t), t.ID, formatTime(u.GetSince())))
		}
	}
	return lines
}
