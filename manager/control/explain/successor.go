package explain

import (
	"cmp"
	"fmt"

	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/sickness"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// incumbent returns the task that t is to replace, or nil if t is no successor or that task has ended.
func (e *explainer) incumbent(t *store.Task) *store.Task {
	if !display.IsSuccessor(t) {
		return nil
	}
	old := e.preview.Incumbent(t)
	if old == nil || old.Terminal() || old.Node.IsZero() {
		return nil
	}
	return old
}

// serves reports whether t, which may be nil, is known to be available.
func (e *explainer) serves(t *store.Task) bool {
	if !t.Available() {
		return false
	}
	n := e.snap.Node(t.Node)
	return sickness.OfTask(n.GetStatus(), t.ID) == nil && taskstate.UnknownSince(t.Observed, n.GetStatus()) == 0 && !t.EndedByReboot(display.LastReboot(e.snap, n))
}

// besideIncumbent adds to the reason of t what the task before it does, if t is a successor. A successor that only awaits the loss of a
// silent node is not the fault of its slot.
func (e *explainer) besideIncumbent(t *store.Task, r reason) reason {
	old := e.incumbent(t)
	switch {
	case old == nil:
		return r
	case t.Reason == phrase.AwaitsLoss && old.HoldsReplica():
		r = e.reason(old)
		r.last = "a replacement is assigned to " + e.nodeName(t.Node)
		return r
	case reconcile.KeptWithoutData(e.snap, old, e.snap.Now()):
		r.last = cmp.Or(r.last, "the old task is on "+e.nodeName(old.Node)+", which is down")
		return r
	case r.text == "" || !e.serves(old):
		return r
	}
	state := "waits"
	switch {
	case t.Observed == taskstate.Rejected:
		state = "was rejected"
	case t.Terminal():
		state = "has ended"
	}
	r.text = "the old task serves, and its successor " + state + ": " + r.text
	r.last = "the old task runs on " + e.nodeName(old.Node)
	return r
}

// prepared explains a held task that its node has prepared.
func (e *explainer) prepared(t *store.Task) reason {
	node, old := e.nodeName(t.Node), e.incumbent(t)
	if r := e.unresponsive(old); r.text != "" {
		return r
	}
	if old == nil || old.HoldsReplica() {
		return reason{rank: rankWaiting, text: fmt.Sprintf("it is prepared on %s, and starts when the slot has its turn", node), command: "ctl service ps " + shortServiceName(e.snap, t)}
	}
	r := reason{rank: rankWaiting, text: fmt.Sprintf("its successor is prepared on %s, and starts when the old task has ended", node), command: "ctl explain " + e.nodeRef(old.Node),
		evidence: []string{fmt.Sprintf("the old task has been stopping on %s for %s", e.nodeName(old.Node), e.duration(old.DesiredAt))}}
	if n := e.snap.Node(old.Node); taskstate.UnknownSince(old.Observed, n.GetStatus()) != 0 {
		r.rank, r.evidence = rankFailing, []string{"no contact with " + e.nodeName(old.Node) + ", the node of the old task", e.successorStart(old, n)}
	}
	return r
}

// withoutPreparation returns the command after which successors get the addresses of the old tasks, and the line that explains it.
func withoutPreparation(svc *modelv1.Service) (command, evidence string) {
	flag := "--update-prepare=false "
	if rollout.Of(svc).Kind == rollout.Rollback {
		flag = "--rollback-prepare=false "
	}
	return "ctl service update " + flag + svc.GetSpec().GetName(), "a prepared successor needs an address of its own; without preparation, the old task stops first"
}
