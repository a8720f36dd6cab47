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
	name := svc.GetSpec().GetName()
	if why := svc.GetUpdate().GetBlocked(); why != "" {
		e.add(rankDegraded, fmt.Sprintf("%s: its update waits, because %s", name, why), "ctl service ps "+name,
			"the update continues when more tasks are available",
			"if the new version is why tasks are missing: ctl service rollback "+name,
			fmt.Sprintf("otherwise, to continue now, lower the number: ctl service update --min-available N %s", name))
	}
}

// blockedTasks adds the tasks that must leave their nodes, and that the minimum of their service keeps running.
func (e *explainer) blockedTasks(tasks iter.Seq[*store.Task]) {
	for t := range tasks {
		if why := e.preview.Blocked(t); why != "" {
			e.add(rankDegraded, fmt.Sprintf("%s: it cannot leave %s, because %s", display.TaskName(e.snap, t), e.nodeName(t.Node), why),
				"ctl service ps "+shortServiceName(e.snap, t),
				"the task keeps running, even after the deadline, until more tasks are available",
				"to stop it anyway: ctl node update --force "+e.nodeRef(t.Node))
		}
	}
}
