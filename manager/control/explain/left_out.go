package explain

import (
	"fmt"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// refusingNodes adds the nodes that get no task of a global service or job. tasks are the current ones.
func (e *explainer) refusingNodes(svc *modelv1.Service, tasks []*store.Task) {
	if !servicemode.HasNodeSlots(svc.GetSpec()) && svc.GetRefusal() == "" {
		return
	}
	name, text := svc.GetSpec().GetName(), svc.GetRefusal()
	served, explained := make(map[id.ID]bool), make(map[id.ID]bool)
	for _, t := range tasks {
		served[t.Node] = served[t.Node] || t.HoldsReplica()
		explained[t.Node] = explained[t.Node] || t.Terminal() && e.reason(t).text != ""
	}
	if text != "" {
		// The text begins with the name of the first node, which can still have the task of an earlier revision.
		refusals := e.nodeRefusals(svc, func(r reconcile.Refusal) bool { return !served[r.Node] || phrase.IsNoNewTaskOn(text, r.Name) })
		command, evidence := e.remedy(name, refusals), ""
		if phrase.IsNoFreeAddress(text) && svc.GetCurrent() != svc.GetTarget() && rollout.Of(svc).Role == modelv1.TaskRole_TASK_ROLE_HELD {
			command, evidence = withoutPreparation(svc)
		}
		e.add(rankFailing, name+": "+text, command, append(RefusalLines(refusals), evidence)...)
		return
	}
	if servicemode.LastRun(svc).GetEndedAt() != 0 { // the run has its own list
		return
	}
	leftOut := make(map[id.ID]bool)
	for _, s := range e.status.GetSlots() {
		if node := id.Of(s.GetNode()); s.GetLeftOut() && !explained[node] {
			leftOut[node] = true
		}
	}
	if len(leftOut) == 0 {
		if len(tasks) == 0 && svc.GetSpec().GetGlobal() != nil {
			if refusals, all := e.preview.Refusals(id.Of(svc.GetId()), svc.GetTarget(), 0); all {
				e.add(rankStopped, name+": it runs on no node", e.remedy(name, refusals), RefusalLines(refusals)...)
			}
		}
		return
	}
	if refusals := e.nodeRefusals(svc, func(r reconcile.Refusal) bool { return leftOut[r.Node] }); len(refusals) > 0 {
		e.add(rankDegraded, name+": it leaves out "+countNodes(uint64(len(refusals))), e.remedy(name, refusals), RefusalLines(refusals)...)
	}
}

// nodeRefusals returns the selected ones of the nodes that get no task of the target revision.
func (e *explainer) nodeRefusals(svc *modelv1.Service, selects func(reconcile.Refusal) bool) []reconcile.Refusal {
	all, _ := e.preview.Refusals(id.Of(svc.GetId()), svc.GetTarget(), 0)
	return slices.DeleteFunc(slices.Clone(all), func(r reconcile.Refusal) bool { return !selects(r) })
}

// countNodes returns "1 node" or "2 nodes".
func countNodes(n uint64) string {
	if n == 1 {
		return "1 node"
	}
	return fmt.Sprintf("%d nodes", n)
}
