package explain

import (
	"fmt"

	"github.com/skep-project/skep/manager/store"
)

// withdrawn explains a task that keeps running although it fails its health check.
func (e *explainer) withdrawn(t *store.Task) reason {
	since := fmt.Sprintf("it was withdrawn on %s %s ago, and keeps running; it returns when the check passes", e.nodeName(t.Node), e.duration(t.Readiness().GetAt()))
	r := reason{
		rank: rankFailing, text: "it is withdrawn and gets no connections: " + t.Readiness().GetReason(),
		command: "ctl service logs --tail 20 " + t.ID.Short(), evidence: []string{since},
	}
	if t.RanAt == 0 {
		r.evidence = append(r.evidence, "it has never passed the check; if it needs longer to start: ctl service update --health-start-period TIME "+shortServiceName(e.snap, t))
	}
	return r
}
