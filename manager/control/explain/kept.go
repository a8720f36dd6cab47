package explain

import (
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/store"
)

// kept explains a task that its pin keeps on a node that is Down.
func (e *explainer) kept(t *store.Task) reason {
	return reason{rank: rankFailing, text: display.KeptReason(e.snap, t), command: "ctl explain " + e.nodeRef(t.Node), complete: func(r *reason) {
		r.evidence = []string{"if only the daemon or the network has failed, the container still runs, and the task continues when the node returns"}
		refusals, _ := e.preview.Refusals(t.Service, t.Revision, t.Slot)
		e.volumeRemedy(t, refusals, r)
	}}
}
