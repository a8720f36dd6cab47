package explain

import (
	"fmt"

	"github.com/skep-project/skep/internal/sickness"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func repair(cause modelv1.UnresponsiveTask_Cause) string {
	return "on that host: " + sickness.Describe(cause).Repair
}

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
	case t.Slot == 0, len(t.Volumes) > 0:
		next = "it waits for the repair, because it belongs to this node"
	case !u.GetProgramEnded() && reconcile.WritesData(e.snap, t):
		next = "it is not replaced while its program may write data; if you switch the host off, it is replaced without the data of that host"
	case !u.GetStuck():
		next = "if that lasts for a minute, another node can take over"
	}
	return reason{rank: rankFailing, text: sickness.TaskText(e.nodeName(t.Node), u), command: "ctl explain " + e.nodeRef(t.Node), evidence: []string{next, repair(u.GetCause())}}
}

// unresponsiveTasks adds the tasks that a node cannot observe, start or stop.
func (e *explainer) unresponsiveTasks(n *modelv1.Node) {
	const maxNamed = 5
	cause, all := sickness.OfNode(n.GetStatus()), n.GetStatus().GetUnresponsiveTasks()
	if cause == 0 || len(all) == 0 {
		return
	}
	var evidence []string
	for _, u := range all[:min(len(all), maxNamed)] {
		if t := e.snap.Task(idOf(u.GetTask())); t != nil {
			evidence = append(evidence, fmt.Sprintf("%s, with the id %s, since %s", display.TaskName(e.snap, t), t.ID, formatTime(u.GetSince())))
		}
	}
	e.add(rankFailing, fmt.Sprintf("%s: it cannot control %d of its tasks, because it %s", display.NodeName(n), len(all), sickness.Describe(cause).Text),
		daemonLog, append(evidence, repair(cause), onMachine)...)
}
