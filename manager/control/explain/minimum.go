package explain

import (
	"fmt"
	"iter"

	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// blockedUpdate adds that the update of a service waits for its minimum of available tasks.
func (e *explainer) blockedUpdate(svc *modelv1.Service) {
	name, override := svc.GetSpec().GetName(), "otherwise, to continue now, lower the number: ctl service update --min-available N "
	if svc.GetSpec().GetMinAvailable() == 0 {
		override = "otherwise, to continue now and accept the downtime: ctl service update --min-available 0 "
	}
	if why := svc.GetUpdate().GetBlocked(); why != "" {
		e.add(rankDegraded, fmt.Sprintf("%s: its update waits, because %s", name, why), "ctl service ps "+name,
			"the update continues when more tasks are available",
			"if the new version is why tasks are missing: ctl service rollback "+name,
			override+name)
	}
}

// blockedTasks adds the tasks that must leave their nodes, and that their service still needs.
func (e *explainer) blockedTasks(tasks iter.Seq[*store.Task]) {
	for t := range tasks {
		why := e.preview.Blocked(t)
		if why == "" {
			continue
		}
		until, override := "even after the deadline, until more tasks are available", "ctl node update --force "+e.nodeRef(t.Node)
		spec := e.snap.Service(t.Service).GetSpec()
		outlastsDeadline := spec.GetMinAvailable() > 0 && !e.snap.Node(t.Node).GetLeaveForced() && e.snap.TeamOfService(t.Service) == nil
		if !outlastsDeadline {
			until, override = "until another task is available or the deadline has passed", "ctl service update --min-available 0 "+spec.GetName()
		}
		e.add(rankDegraded, fmt.Sprintf("%s: it cannot leave %s, because %s", display.TaskName(e.snap, t), e.nodeName(t.Node), why),
			"ctl service ps "+shortServiceName(e.snap, t),
			"the task keeps running, "+until,
			"to stop it anyway: "+override)
	}
}
