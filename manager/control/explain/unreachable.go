package explain

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/skep-project/skep/internal/floatingspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/phrase/hostfault"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/floating"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// unreachable returns the reason of a running task that needs other nodes, if those do not reach its node.
func (e *explainer) unreachable(t *store.Task) reason {
	n := e.snap.Node(t.Node)
	if !nodefault.IsUnreachable(n) || !reconcile.NeedsDataPath(e.snap, t) {
		return reason{}
	}
	r := e.dataPathFault(n, t)
	r.text = fmt.Sprintf("it runs, but its node %s is not reachable from other nodes", e.nodeName(t.Node))
	return r
}

// dataPathFault returns a reason without a text, which has the fault of the data path of n as its evidence. The users of
// teams do not learn that fault, and get a command for the service of t.
func (e *explainer) dataPathFault(n *modelv1.Node, t *store.Task) reason {
	if e.snap.IsForTeams() {
		return reason{rank: rankFailing, command: "ctl service ps " + shortServiceName(e.snap, t), evidence: []string{"ask an admin to repair the node"}}
	}
	f, _ := nodefault.OfDataPath(nodefault.Input{Node: n, Ref: e.nodeRef(id.Of(n.GetId()))})
	return reason{rank: rankFailing, command: f.Command, evidence: append([]string{f.Sentence()}, f.Notes()...)}
}

// unreachableNodes adds the unreachable nodes of tasks that do not run. The reason of such a task is a crash or a health check
// that fails, which the fault of the node can cause.
func (e *explainer) unreachableNodes(tasks []*store.Task) {
	for n := range e.snap.Nodes() {
		if !nodefault.IsUnreachable(n) {
			continue
		}
		cutOff := slices.DeleteFunc(slices.Clone(tasks), func(t *store.Task) bool {
			isAffected := t.Node == id.Of(n.GetId()) && e.isOnReadyNode(t) && reconcile.NeedsDataPath(e.snap, t)
			return !isAffected || e.runsOnReadyNode(t)
		})
		if len(cutOff) == 0 {
			continue
		}
		r := e.dataPathFault(n, cutOff[0])
		text := fmt.Sprintf("%s: its node %s is not reachable from other nodes", display.TaskNames(e.snap, cutOff), display.NodeName(n))
		e.add(r.rank, text, r.command, r.evidence...)
		e.found[len(e.found)-1].concern(e, cutOff)
	}
}

// lostNodes adds the nodes that cannot exchange packets with tasks of one service, and have a reason to. Tasks on
// an unreachable node have their own finding.
func (e *explainer) lostNodes(tasks []*store.Task) {
	tasks = slices.DeleteFunc(slices.Clone(tasks), func(t *store.Task) bool {
		return !e.isOnReadyNode(t) || nodefault.IsUnreachable(e.snap.Node(t.Node))
	})
	for n := range e.snap.Nodes() {
		if _, hasFault := nodefault.OfDataPath(nodefault.Input{Node: n}); !hasFault {
			continue
		}
		cutOff := slices.DeleteFunc(slices.Clone(tasks), func(t *store.Task) bool { return !nodefault.AreSeparated(n, e.snap.Node(t.Node)) })
		if len(cutOff) == 0 {
			continue
		}
		effect := e.trafficFrom(n, cutOff[0])
		if effect == "" {
			continue
		}
		r := e.dataPathFault(n, cutOff[0])
		subject := "it runs, but"
		if slices.ContainsFunc(cutOff, func(t *store.Task) bool { return !e.runsOnReadyNode(t) }) {
			subject = "it"
		}
		text := fmt.Sprintf("%s: %s cannot exchange packets with node %s", display.TaskNames(e.snap, cutOff), subject, display.NodeName(n))
		e.add(r.rank, text, r.command, slices.Concat(e.places(cutOff), []string{effect}, r.evidence)...)
		e.found[len(e.found)-1].concern(e, cutOff)
	}
}

// isOnReadyNode reports whether t is on a ready node, and holds a replica or waits for a restart. A task in a crash loop
// alternates between the two.
func (e *explainer) isOnReadyNode(t *store.Task) bool {
	if t.Node.IsZero() || t.Desired > taskstate.Running || !lookup.IsReady(e.snap.Node(t.Node)) {
		return false
	}
	if t.HoldsReplica() {
		return true
	}
	_, restarts := e.preview.Restart(t)
	return restarts
}

func (e *explainer) runsOnReadyNode(t *store.Task) bool {
	return t.HoldsReplica() && t.Observed == taskstate.Running && lookup.IsReady(e.snap.Node(t.Node))
}

// trafficFrom says why packets would go from node n to t, which is on another node. It returns "" if none would.
func (e *explainer) trafficFrom(n *modelv1.Node, t *store.Task) string {
	if e.isPublishedEverywhere(t) {
		return "the service publishes a port on " + display.NodeName(n) + " too"
	}
	for _, address := range floatingspec.HeldBy(n) {
		if e.forwardsHostPort(address, n, t) {
			return display.NodeName(n) + " holds the floating address " + address + ", which serves a port of the service"
		}
	}
	for other := range e.snap.TasksByNode(id.Of(n.GetId())) {
		if other.HoldsReplica() && e.shareNetwork(t, other) {
			return fmt.Sprintf("%s runs %s in the same network", display.NodeName(n), display.TaskName(e.snap, other))
		}
	}
	return ""
}

// isPublishedEverywhere reports whether every node forwards a port to t.
func (e *explainer) isPublishedEverywhere(t *store.Task) bool {
	return len(e.snap.Service(t.Service).GetSpec().GetPorts()) > 0 && reconcile.NeedsDataPath(e.snap, t)
}

// forwardsHostPort reports whether the holder of a floating address depends on t, or another task like it, for a host port.
// A holder with a running task of the service does not.
func (e *explainer) forwardsHostPort(address string, holder *modelv1.Node, t *store.Task) bool {
	a, revision := floatingAddressOf(e.snap, address), e.snap.Revision(t.Service, t.Revision)
	if a == nil || len(revision.GetTemplate().GetHostPorts()) == 0 {
		return false
	}
	for own := range e.snap.TasksByNode(id.Of(holder.GetId())) {
		if own.Service == t.Service && e.runsOnReadyNode(own) {
			return false
		}
	}
	ports := e.hostPortsOf(a)
	return ports.Reach(t.Service, revision) == floating.Forwarded && len(ports.Forwarded(t.Service, revision)) > 0
}

// shareNetwork reports whether two tasks are in a network that is not isolated.
func (e *explainer) shareNetwork(a, b *store.Task) bool {
	networksOfB := e.snap.Revision(b.Service, b.Revision).GetTemplate().GetNetworks()
	for _, m := range e.snap.Revision(a.Service, a.Revision).GetTemplate().GetNetworks() {
		isSame := func(o *modelv1.NetworkMembership) bool { return bytes.Equal(o.GetNetwork(), m.GetNetwork()) }
		if slices.ContainsFunc(networksOfB, isSame) && !e.snap.Network(id.Of(m.GetNetwork())).GetSpec().GetIsolated() {
			return true
		}
	}
	return false
}

// lostByHolder adds the nodes whose published tasks the holder of a floating address does not reach.
func (e *explainer) lostByHolder(address string, holder *modelv1.Node) {
	for n := range e.snap.Nodes() {
		if bytes.Equal(n.GetId(), holder.GetId()) || !nodefault.AreSeparated(holder, n) {
			continue
		}
		tasks := slices.DeleteFunc(slices.Collect(e.snap.TasksByNode(id.Of(n.GetId()))), func(t *store.Task) bool {
			isServed := e.isPublishedEverywhere(t) || e.forwardsHostPort(address, holder, t)
			return !isServed || !e.runsOnReadyNode(t)
		})
		if len(tasks) == 0 {
			continue
		}
		faulty := holder
		if nodefault.IsUnreachable(n) {
			faulty = n
		}
		r := e.dataPathFault(faulty, tasks[0])
		e.add(r.rank, fmt.Sprintf("%s: its holder %s cannot exchange packets with node %s, which runs %s",
			address, display.NodeName(holder), display.NodeName(n), display.TaskNames(e.snap, tasks)), r.command, r.evidence...)
	}
}

// unexplainedFaults returns the faults in the network check of a node, without the silence of peers that a stored fault explains.
// Otherwise an unreachable node would blame each healthy one.
func unexplainedFaults(snap *store.Snapshot, node id.ID, check *localv1.CheckNetworkResponse) []string {
	faults := slices.Clone(check.GetFaults())
	for _, link := range check.GetLinks() {
		if nodefault.AreSeparated(snap.Node(node), snap.NodeByNumber(link.GetNode())) {
			faults = slices.DeleteFunc(faults, func(text string) bool { return hostfault.IsSilenceOf(text, link.GetAddress()) })
		}
	}
	return faults
}
