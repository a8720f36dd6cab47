package schedule

import (
	"cmp"
	"maps"
	"slices"

	"github.com/skep-project/skep/internal/constraint"
	"github.com/skep-project/skep/internal/id"
)

// A Move moves one task of a service to another node.
type Move struct{ Service, From, To id.ID }

// Balance returns the moves after which no task of the groups would have a better place on another node,
// and records them on the board. The groups are by service, and all running tasks of a service belong to
// its group. Tasks of other services stay where they are.
//
// It first balances each service with the fewest moves, and then the nodes that have many services of
// few tasks. A task stays if its node accepts no new ones, for example because the node is paused.
func (b *Board) Balance(groups map[id.ID]*Group) []Move {
	var moves []Move
	crowded := b.crowdedServices()
	for _, service := range slices.SortedFunc(maps.Keys(groups), id.Compare) {
		if g := groups[service]; len(g.Spread) > 0 || crowded[service] { // else it is balanced
			moves = append(moves, b.balanceGroup(g)...)
		}
	}
	for _, l := range b.nodes {
		l.gained = make(map[id.ID]int)
	}
	for _, m := range moves {
		b.byID[m.From].gained[m.Service]--
		b.byID[m.To].gained[m.Service]++
	}
	checks := maxMoveChecks
	moves = append(moves, b.redirectMoves(groups, &checks)...)
	return joinMoves(append(moves, b.balanceNodes(groups, &checks)...))
}

// joinMoves replaces the moves of a service over a third node by direct ones. The result is sorted by
// service.
func joinMoves(moves []Move) (joined []Move) {
	change := make(map[id.ID]map[id.ID]int) // number of tasks, by service and node
	for _, m := range moves {
		if change[m.Service] == nil {
			change[m.Service] = make(map[id.ID]int)
		}
		change[m.Service][m.From]--
		change[m.Service][m.To]++
	}
	for _, service := range slices.SortedFunc(maps.Keys(change), id.Compare) {
		var from, to []id.ID
		for _, node := range slices.SortedFunc(maps.Keys(change[service]), id.Compare) {
			n := change[service][node]
			from, to = append(from, slices.Repeat([]id.ID{node}, max(0, -n))...), append(to, slices.Repeat([]id.ID{node}, max(0, n))...)
		}
		for i := range from {
			joined = append(joined, Move{Service: service, From: from[i], To: to[i]})
		}
	}
	return joined
}

// balanceGroup returns the fewest moves that balance one service. It places all tasks of the group again
// with the rules of Place. Among equally good nodes, it chooses one that already has the task.
//
// On the board, a moved task keeps its reservation on the old node too. So each new task has room before
// an old one has ended. A node that is not a first choice keeps its share of the tasks, but does not get further ones.
func (b *Board) balanceGroup(g *Group) []Move {
	had, root, total := make(map[*nodeLoad]int), &branch{}, 0
	for _, l := range b.nodes {
		if !l.accepts(g, fixedFilters) {
			root.count(g, l, 0)
			continue
		}
		l.kept, l.closed = l.byService[g.Service], g.LastChoices[l.ID] != 0 || g.Avoids(&l.Node)
		l.tasks -= l.kept
		delete(l.byService, g.Service)
		had[l] = l.kept
		total += l.kept
		root.addNode(g, l, 0)
	}
	root.init(g)
	for range total {
		root.place(g) // finds a node, because each task can keep its own
	}
	return b.movesSince(had, g.Service)
}

// crowdedServices returns the services that have more than one task on a node.
func (b *Board) crowdedServices() map[id.ID]bool {
	crowded := make(map[id.ID]bool)
	for _, l := range b.nodes {
		for service, n := range l.byService {
			if n > 1 {
				crowded[service] = true
			}
		}
	}
	return crowded
}

// movesSince returns the moves that lead from the tasks in had to those on the board. The tasks that a
// node has not kept leave it.
func (b *Board) movesSince(had map[*nodeLoad]int, service id.ID) []Move {
	var from, to []id.ID
	for _, l := range b.nodes {
		before, placed := had[l]
		if !placed {
			continue
		}
		l.closed = false
		for ; l.kept > 0; l.kept-- {
			from = append(from, l.ID)
		}
		for range l.byService[service] - before {
			to = append(to, l.ID)
		}
	}
	moves := make([]Move, len(from))
	for i := range from {
		moves[i] = Move{Service: service, From: from[i], To: to[i]}
	}
	return moves
}

// Two nodes may differ in their number of tasks by slackTasks, or by slackPercent of the tasks of the
// fuller one if that is more. Without this, each new service could cause moves.
const (
	slackTasks   = 2
	slackPercent = 10
)

// maxMoveChecks limits the time of redirectMoves and balanceNodes on a large swarm to about a second. The
// result is then incomplete, and a later call continues.
const maxMoveChecks = 10_000_000

// redirectMoves evens out the nodes with the tasks that move anyway: one that would go to a node with more tasks
// goes to one with fewer, if its service is then as balanced.
func (b *Board) redirectMoves(groups map[id.ID]*Group, checks *int) (moves []Move) {
	for changed := true; changed; {
		changed = false
		for _, from := range b.nodes {
			for _, service := range slices.SortedFunc(maps.Keys(from.gained), id.Compare) {
				if from.gained[service] <= 0 {
					continue
				}
				if to := b.emptierNode(groups[service], from, checks); to != nil {
					moves, changed = append(moves, groups[service].move(from, to)), true
				}
			}
		}
	}
	return moves
}

// emptierNode returns the node with the fewest tasks to which a task of the group can change, if the two nodes
// then differ by less.
func (b *Board) emptierNode(g *Group, from *nodeLoad, checks *int) (best *nodeLoad) {
	for _, to := range b.nodes {
		if *checks--; *checks < 0 {
			return nil
		}
		if from.tasks-to.tasks > 1 && (best == nil || to.tasks < best.tasks) && g.mayChange(from, to) {
			best = to
		}
	}
	return best
}

// move moves a task of the group on the board.
func (g *Group) move(from, to *nodeLoad) Move {
	from.byService[g.Service]--
	from.tasks--
	from.gained[g.Service]--
	to.assign(g)
	to.gained[g.Service]++
	return Move{Service: g.Service, From: from.ID, To: to.ID}
}

// balanceNodes moves tasks from nodes with many tasks to nodes with few. It moves a task only if its
// service is as balanced as before. The caller has balanced each service.
func (b *Board) balanceNodes(groups map[id.ID]*Group, checks *int) (moves []Move) {
	for {
		m, ok := b.moveBetweenNodes(groups, checks)
		if !ok {
			return moves
		}
		moves = append(moves, m)
	}
}

// moveBetweenNodes makes one move, from the fullest node that has a suitable task. ok is false if there
// is none, or if no checks are left.
func (b *Board) moveBetweenNodes(groups map[id.ID]*Group, checks *int) (m Move, ok bool) {
	nodes := slices.DeleteFunc(slices.Clone(b.nodes), func(l *nodeLoad) bool { return !l.accepts(&Group{}, fixedFilters) })
	slices.SortFunc(nodes, func(x, y *nodeLoad) int {
		return cmp.Or(cmp.Compare(x.tasks, y.tasks), id.Compare(x.ID, y.ID))
	})
	for _, from := range slices.Backward(nodes) {
		if !from.isMuchFuller(nodes[0]) {
			break // the remaining nodes have even fewer tasks
		}
		services := slices.SortedFunc(maps.Keys(from.byService), id.Compare)
		for _, to := range nodes {
			if !from.isMuchFuller(to) {
				break
			}
			for _, service := range services {
				if *checks--; *checks < 0 {
					return Move{}, false
				}
				if g := groups[service]; g != nil && g.mayChange(from, to) {
					return g.move(from, to), true
				}
			}
		}
	}
	return Move{}, false
}

// isMuchFuller reports whether l has so many more tasks than o that one should move.
func (l *nodeLoad) isMuchFuller(o *nodeLoad) bool {
	return l.tasks-o.tasks > max(slackTasks, l.tasks*slackPercent/100)
}

// mayChange reports whether a task of the group can move between two nodes and leave its service as
// balanced as before.
func (g *Group) mayChange(from, to *nodeLoad) bool {
	return from.byService[g.Service]-to.byService[g.Service] == 1 &&
		!slices.ContainsFunc(g.Spread, func(p constraint.Spread) bool { return valueOf(&from.Node, p.Key) != valueOf(&to.Node, p.Key) }) &&
		to.choiceFor(g) == firstChoice && from.accepts(g, fixedFilters) && to.accepts(g, filters)
}
