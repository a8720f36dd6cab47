package explain

import (
	"fmt"

	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
)

// unreachable returns the reason of a running task that needs other nodes, if those do not reach its node.
func (e *explainer) unreachable(t *store.Task) reason {
	n := e.snap.Node(t.Node)
	if !nodefault.IsUnreachable(n) || !reconcile.NeedsDataPath(e.snap, t) {
		return reason{}
	}
	text := fmt.Sprintf("it runs, but its node %s is not reachable from other nodes", e.nodeName(t.Node))
	if e.snap.IsForTeams() {
		return reason{rank: rankFailing, text: text, command: "ctl service ps " + shortServiceName(e.snap, t), evidence: []string{"ask an admin to repair the node"}}
	}
	for _, f := range nodefault.Of(nodefault.Input{Node: n, Ref: e.nodeRef(t.Node)}) {
		if f.Code == nodefault.Unreachable {
			return reason{rank: rankFailing, text: text, command: f.Command, evidence: append([]string{f.Sentence()}, f.Notes()...)}
		}
	}
	return reason{}
}
