package swarmcheck

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxLostNodes limits the previews, each of which reads all tasks, so that the answer comes before the timeout of ctl.
// A weakness counts the other nodes.
func maxLostNodes(tasks int) int {
	const maxNodes, maxTaskReads = 100, 1_000_000
	return min(maxNodes, max(1, maxTaskReads/max(1, tasks)))
}

// A harm is the worst that the loss of one node does to a service.
type harm struct {
	left  int // tasks that run afterwards
	text  string
	nodes []*modelv1.Node
}

// harms has a harm for each name of a service.
type harms map[string]harm

func (h harms) add(service string, n *modelv1.Node, left int, text string) {
	switch known, has := h[service]; {
	case !has, left < known.left:
		h[service] = harm{left, text, []*modelv1.Node{n}}
	case text == known.text && !slices.Contains(known.nodes, n):
		h[service] = harm{left, text, append(known.nodes, n)}
	}
}

// nodeLoss tries the loss of each node. It also reports what limits the answer.
func nodeLoss(snap *store.Snapshot) (found weaknesses) {
	nodes, tasks := fullestNodes(snap)
	all, critical, tried := harms{}, criticalVoters(snap), min(len(nodes), maxLostNodes(tasks))
	for _, n := range critical {
		for s := range snap.ExclusiveServices() {
			if s.GetSpec().GetReplicated().GetReplicas() > 0 {
				all.add(s.GetSpec().GetName(), n, 0, "no task runs: an exclusive service needs a quorum")
			}
		}
		if voters(snap) >= minVoters { // else the check "managers" reports it
			found = append(found, weakness(display.NodeName(n), "without it, the managers have no quorum and replace no task", "ctl node ls")...)
		}
	}
	for _, n := range nodes[:tried] {
		losses, err := reconcile.PreviewLoss(snap, id.ID(n.GetId()))
		if err != nil {
			found = append(found, weakness(display.NodeName(n), "its loss could not be tried: "+err.Error())...)
		}
		for _, l := range losses {
			if slices.Contains(critical, n) {
				l = withoutQuorum(l)
			}
			if text := describeLoss(l); text != "" {
				all.add(snap.Service(l.Service).GetSpec().GetName(), n, l.Running-l.Waiting, text)
			}
		}
	}
	for _, service := range slices.Sorted(maps.Keys(all)) {
		found = append(found, weakness(service, "without "+anyOf(all[service].nodes)+", "+all[service].text)...)
	}
	untried := weakIf(len(nodes) > tried, fmt.Sprintf("of %d nodes, only the %d with the most tasks were tried", len(nodes), tried))
	return slices.Concat(found, untried, unreserved(snap))
}

func withoutQuorum(l reconcile.Loss) reconcile.Loss {
	if l.Waiting < l.Lost {
		l.Waiting, l.Reason, l.OnlyPerNodeLimit = l.Lost, "the managers have no quorum", false
	}
	return l
}

// describeLoss returns "" for a service that recovers, or whose remaining tasks are all that it wants on these nodes.
func describeLoss(l reconcile.Loss) string {
	if left := l.Running - l.Waiting; left == 0 || l.Waiting > 0 && !l.OnlyPerNodeLimit {
		reason := strings.ReplaceAll(l.Reason, ", which "+phrase.NodeDown, "") // only in the preview
		return strings.TrimSuffix(fmt.Sprintf("%d of %d tasks run: %s", left, l.Running, reason), ": ")
	}
	return ""
}

// anyOf names up to three nodes as alternatives.
func anyOf(nodes []*modelv1.Node) string {
	var names []string
	for _, n := range nodes {
		names = append(names, display.NodeName(n))
	}
	if slices.Sort(names); len(names) > 3 {
		names = append(names[:2], fmt.Sprintf("one of %d more", len(names)-2))
	}
	return strings.Join(names, " or ")
}

func isReady(n *modelv1.Node) bool {
	return n.GetStatus().GetState() == modelv1.NodeState_NODE_STATE_READY
}

// criticalVoters returns the voters that are up, if the quorum needs all of them.
func criticalVoters(snap *store.Snapshot) (up []*modelv1.Node) {
	for m := range snap.Members() {
		if n := snap.Node(id.ID(m.GetNode())); m.GetVoter() && isReady(n) {
			up = append(up, n)
		}
	}
	if len(up)-1 > voters(snap)/2 {
		return nil
	}
	return up
}

func isServing(t *store.Task) bool {
	return t.Run == 0 && t.Available()
}

// fullestNodes returns the ready nodes that run tasks, those with the most first, and the number of tasks that run or wait.
func fullestNodes(snap *store.Snapshot) (nodes []*modelv1.Node, all int) {
	tasks := make(map[id.ID]int)
	for t := range snap.Tasks() {
		if isServing(t) {
			tasks[t.Node]++
		}
		if t.HoldsReplica() {
			all++
		}
	}
	for n := range snap.Nodes() {
		if isReady(n) && tasks[id.ID(n.GetId())] > 0 {
			nodes = append(nodes, n)
		}
	}
	slices.SortStableFunc(nodes, func(a, b *modelv1.Node) int { return cmp.Compare(tasks[id.ID(b.GetId())], tasks[id.ID(a.GetId())]) })
	return nodes, all
}

// unreserved counts the tasks that fit on any node for the scheduler, however much memory they use.
func unreserved(snap *store.Snapshot) weaknesses {
	all, without := 0, 0
	for t := range snap.Tasks() {
		if !isServing(t) {
			continue
		}
		if all++; snap.Revision(t.Service, t.Revision).GetTemplate().GetReservations().GetMemoryBytes() == 0 {
			without++
		}
	}
	return weakIf(without > 0, fmt.Sprintf("%d of %d tasks reserve no memory, so the other nodes can have less room than it seems", without, all),
		"ctl service update --reserve-memory SIZE SERVICE")
}
