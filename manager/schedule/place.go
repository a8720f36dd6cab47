package schedule

import (
	"cmp"
	"container/heap"
	"slices"

	"github.com/skep-project/skep/internal/id"
)

// An Outcome is the result of a placement.
type Outcome struct {
	// Nodes contains one node per placed task.
	Nodes []id.ID
	// Reason explains why the other tasks were not placed; empty if all were.
	Reason string
	// LacksResources is true if the end of another task could free enough room. Otherwise only a
	// change of a node or of the service helps.
	LacksResources bool
	// FitsOnUnreachable is true if an unreachable node would take a task that was not placed. See [Group.AllowsUnreachable].
	FitsOnUnreachable bool
}

// Place chooses nodes for n tasks of the group and records the tasks on the board. Its
// cost is linear in the number of nodes, plus logarithmic in it for each task.
func (b *Board) Place(g *Group, n int) Outcome {
	if n <= 0 {
		return Outcome{}
	}
	placed := b.PlaceOnFirstChoices(g, n)
	if len(placed) < n && g.NeedsDataPath {
		placed = b.placeAmong(g, placed, secondChoice)
	}
	if len(placed) < n && len(g.LastChoices) > 0 {
		last := *g
		last.counted = g.Starting
		placed = b.placeAmong(&last, placed, lastChoice)
	}
	out := Outcome{}
	if len(placed) < n {
		out = explain(g, b.nodes)
	}
	out.Nodes = placed
	return out
}

// PlaceOnFirstChoices is the first step of [Board.Place]. It places up to n tasks on the preferred nodes of the group, and on
// nodes that the group has no reason to avoid. The result has the capacity n.
func (b *Board) PlaceOnFirstChoices(g *Group, n int) []id.ID {
	placed := make([]id.ID, 0, n)
	for _, node := range g.Preferred {
		for l := b.byID[node]; l != nil && len(placed) < n && l.accepts(g, filters); {
			l.assign(g)
			placed = append(placed, node)
		}
	}
	if few := min(n, len(placed)+g.NeedImage); few > len(placed) {
		placed = placed[:len(b.placeAmong(g, placed[:len(placed):few], withImage))]
	}
	return b.placeAmong(g, placed, firstChoice)
}

// A choice ranks the nodes for a group. A node gets a task only if no node of an earlier choice accepts the task.
type choice uint8

const (
	firstChoice  choice = iota
	secondChoice        // see Group.Avoids
	lastChoice          // see Group.LastChoices
	withImage           // the first choices in Group.WithImage
)

// choiceFor returns the rank of l for a new task of the group.
func (l *nodeLoad) choiceFor(g *Group) choice {
	switch {
	case l.failedAt(g) != 0:
		return lastChoice
	case g.Avoids(&l.Node):
		return secondChoice
	}
	return firstChoice
}

func (l *nodeLoad) isAmong(g *Group, among choice) bool {
	if among == withImage {
		return g.WithImage[l.ID] && l.choiceFor(g) == firstChoice
	}
	return l.choiceFor(g) == among
}

// placeAmong fills placed up to its capacity with the nodes of one choice.
func (b *Board) placeAmong(g *Group, placed []id.ID, among choice) []id.ID {
	root := &branch{}
	for _, l := range b.nodes {
		root.count(g, l, 0)
		if l.isAmong(g, among) && l.accepts(g, filters) {
			root.addNode(g, l, 0)
		}
	}
	root.init(g)
	for len(placed) < cap(placed) {
		l := root.place(g)
		if l == nil {
			break
		}
		placed = append(placed, l.ID)
	}
	return placed
}

// PlaceOn places one task of the group on node. If node refuses the task, the outcome
// contains the reason.
func (b *Board) PlaceOn(g *Group, node id.ID) Outcome {
	l := b.byID[node]
	if l == nil {
		return Outcome{Reason: "the node is not a member of the cluster"}
	}
	if !l.accepts(g, filters) {
		return explain(g, []*nodeLoad{l})
	}
	l.assign(g)
	return Outcome{Nodes: []id.ID{node}}
}

// Refusal returns why node gets no further task of the group, for example "has a full disk",
// or "" if it may get one. lacksResources is true if the end of another task could change that.
func (b *Board) Refusal(g *Group, node id.ID) (reason string, lacksResources bool) {
	l := b.byID[node]
	if l == nil {
		return "is not a member of the cluster", false
	}
	return l.reason(g, filters)
}

// Accepts reports whether node may get a further task of the group. It is faster than [Board.Refusal].
func (b *Board) Accepts(g *Group, node id.ID) bool {
	l := b.byID[node]
	return l != nil && l.accepts(g, filters)
}

// PlaceWithPredecessor places one task of the group on the node of the task that it replaces, and
// reports whether the node accepts it. Both tasks count as one replica there.
func (b *Board) PlaceWithPredecessor(g *Group, node id.ID) bool {
	l := b.byID[node]
	if l == nil || slices.ContainsFunc(filters, func(f *filter) bool { return f != replicaLimit && f.refuses(l, g) }) {
		return false
	}
	l.reserve(g.Reserve)
	return true
}

// hasRoom reports whether l can get one more task of the group, if the fixed filters accept it.
func (l *nodeLoad) hasRoom(g *Group) bool { return l.kept > 0 || !l.closed && l.accepts(g, reserving) }

// assign records one more task of the group on l.
func (l *nodeLoad) assign(g *Group) {
	if l.kept > 0 { // it already has the reservation
		l.kept--
		l.tasks++
	} else {
		l.reserve(g.Reserve)
	}
	l.byService[g.Service]++
	if g.Starting != nil {
		g.Starting[l.ID]++
	}
}

// reserve records one more task with its reservation on l.
func (l *nodeLoad) reserve(task Resources) {
	l.tasks++
	for _, f := range reserving {
		f.reserve(&l.used, task)
	}
}

// A branch groups the nodes with one value of a spread preference. Its children are the
// values of the next preference. A leaf is a heap of nodes, the best first.
type branch struct {
	value string
	// tasks counts the service's tasks on all nodes of the branch, including nodes that
	// refuse more.
	tasks    int
	children []*branch
	group    *Group
	nodes    []*nodeLoad
	// keeps is true if a node of the branch had tasks to keep when it was added.
	keeps bool
	// failedAt is the oldest failure among the last choices of the branch, or 0.
	failedAt int64
}

// count adds the service's tasks on l to the branches that l belongs to.
func (b *branch) count(g *Group, l *nodeLoad, level int) {
	b.tasks += l.replicas(g)
	if level < len(g.Spread) && l.replicas(g) > 0 {
		b.child(valueOf(&l.Node, g.Spread[level].Key)).count(g, l, level+1)
	}
}

// addNode adds l to its leaf.
func (b *branch) addNode(g *Group, l *nodeLoad, level int) {
	b.keeps = b.keeps || l.kept > 0
	if at := l.failedAt(g); at != 0 && !l.closed {
		b.failedAt = min(cmp.Or(b.failedAt, at), at)
	}
	if level == len(g.Spread) {
		b.nodes = append(b.nodes, l)
		return
	}
	b.child(valueOf(&l.Node, g.Spread[level].Key)).addNode(g, l, level+1)
}

// child returns the child for value and creates it if necessary. The children are sorted
// by value.
func (b *branch) child(value string) *branch {
	i, ok := slices.BinarySearchFunc(b.children, value, func(c *branch, v string) int { return cmp.Compare(c.value, v) })
	if !ok {
		b.children = slices.Insert(b.children, i, &branch{value: value})
	}
	return b.children[i]
}

// init builds the heaps of the leaves.
func (b *branch) init(g *Group) {
	b.group = g
	heap.Init(b)
	for _, c := range b.children {
		c.init(g)
	}
}

// place places one task of the group on the best node and returns it, or nil if no node of
// the branch has room. It removes full nodes: the tasks of a group are equal, so a full
// node stays full for the rest of the group.
func (b *branch) place(g *Group) *nodeLoad {
	for len(b.children) > 0 {
		i := b.leastLoaded(g)
		if l := b.children[i].place(g); l != nil {
			b.tasks++
			return l
		}
		b.children = slices.Delete(b.children, i, i+1)
	}
	for len(b.nodes) > 0 {
		l := b.nodes[0]
		if !l.hasRoom(g) {
			heap.Pop(b)
			continue
		}
		l.assign(g)
		heap.Fix(b, 0)
		b.tasks++
		return l
	}
	return nil
}

// leastLoaded returns the index of the child with the fewest tasks of the service. Among
// equals it is the one with the oldest failure, the first one that keeps its next task, or else the first by value.
func (b *branch) leastLoaded(g *Group) int {
	best := 0
	for i, c := range b.children {
		first := b.children[best]
		order := cmp.Or(cmp.Compare(c.tasks, first.tasks), cmp.Compare(c.failedAt, first.failedAt))
		if order < 0 || order == 0 && c.keepsNext(g) && !first.keepsNext(g) {
			best = i
		}
	}
	return best
}

// keepsNext reports whether the next task of the branch is one that its node already has.
func (b *branch) keepsNext(g *Group) bool {
	switch {
	case !b.keeps || !b.removeFull(g):
		return false
	case len(b.children) > 0:
		return b.children[b.leastLoaded(g)].keepsNext(g)
	}
	return b.nodes[0].kept > 0
}

// removeFull removes the full nodes that come first, and reports whether the branch has room.
func (b *branch) removeFull(g *Group) bool {
	b.children = slices.DeleteFunc(b.children, func(c *branch) bool { return !c.removeFull(g) })
	for len(b.nodes) > 0 && !b.nodes[0].hasRoom(g) {
		heap.Pop(b)
	}
	return len(b.children)+len(b.nodes) > 0
}

// branch implements heap.Interface for its nodes.

func (b *branch) Len() int           { return len(b.nodes) }
func (b *branch) Less(i, j int) bool { return b.nodes[i].compare(b.nodes[j], b.group) < 0 }
func (b *branch) Swap(i, j int)      { b.nodes[i], b.nodes[j] = b.nodes[j], b.nodes[i] }
func (b *branch) Push(s any)         { b.nodes = append(b.nodes, s.(*nodeLoad)) }
func (b *branch) Pop() any {
	last := len(b.nodes) - 1
	l := b.nodes[last]
	b.nodes = b.nodes[:last]
	return l
}
