package schedule

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/skep-project/skep/internal/constraint"
	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A distribution contains the tasks of one service on some nodes. The number of node i on a board is
// i+1.
type distribution struct {
	// labels are the values of the spread preferences of each node.
	labels     [][]int
	have, room []int
	failing    []bool // nodes on which tasks have failed too often
	levels     int    // number of spread preferences
	maxPerNode int
}

// unlimited is the room of a node without a limit.
const unlimited = 99

func randomDistribution(r *rand.Rand) distribution {
	d := distribution{levels: r.IntN(3)}
	if r.IntN(3) == 0 {
		d.maxPerNode = 1 + r.IntN(3)
	}
	for range 2 + r.IntN(4) {
		room := unlimited
		if r.IntN(4) == 0 {
			room = 1 + r.IntN(3)
		}
		have := 0
		if r.IntN(3) > 0 {
			have = r.IntN(4)
		}
		if d.maxPerNode > 0 {
			have = min(have, d.maxPerNode)
		}
		d.labels = append(d.labels, []int{r.IntN(3), r.IntN(2)})
		d.room, d.have, d.failing = append(d.room, room), append(d.have, min(have, room)), append(d.failing, r.IntN(8) == 0)
	}
	return d
}

func (d distribution) group() *Group {
	g := &Group{Service: web, Reserve: Resources{MemoryBytes: 1}, MaxPerNode: uint64(d.maxPerNode), LastChoices: make(map[id.ID]int64)}
	for i, failing := range d.failing {
		if failing {
			g.LastChoices[nodeN(i+1)] = 1
		}
	}
	for _, key := range []string{"node.labels.zone", "node.labels.rack"}[:d.levels] {
		p, err := constraint.ParseSpread(key)
		if err != nil {
			panic(err)
		}
		g.Spread = append(g.Spread, p)
	}
	return g
}

// board returns a board with the given tasks on the nodes.
func (d distribution) board(tasks []int) *Board {
	var nodes []Node
	for i, l := range d.labels {
		nodes = append(nodes, ready(i+1, func(n *Node) {
			n.Labels = map[string]string{"zone": fmt.Sprint(l[0]), "rack": fmt.Sprint(l[1])}
			n.Capacity.MemoryBytes = int64(d.room[i])
		}))
	}
	b := NewBoard(nodes)
	for i, n := range tasks {
		for range n {
			b.AddTask(nodeN(i+1), web, Resources{MemoryBytes: 1}, true)
		}
	}
	return b
}

// limit returns how many tasks node i can have.
func (d distribution) limit(i int) int {
	limit := d.room[i]
	if d.maxPerNode > 0 {
		limit = min(limit, d.maxPerNode)
	}
	if d.failing[i] {
		limit = min(limit, d.have[i])
	}
	return limit
}

// isOpen reports whether one of the nodes has room for another task.
func (d distribution) isOpen(tasks, nodes []int) bool {
	return slices.ContainsFunc(nodes, func(i int) bool {
		return tasks[i] < d.limit(i)
	})
}

// isBalanced reports whether no task could move and make two branches, or two nodes of a branch, differ
// by less.
func (d distribution) isBalanced(tasks, nodes []int, level int) bool {
	branches := make(map[int][]int)
	for _, i := range nodes {
		branch := i
		if level < d.levels {
			branch = d.labels[i][level]
		}
		branches[branch] = append(branches[branch], i)
	}
	for _, p := range branches {
		for _, q := range branches {
			if d.isOpen(tasks, q) && sumOf(tasks, p)-sumOf(tasks, q) > 1 {
				return false
			}
		}
		if level < d.levels && !d.isBalanced(tasks, p, level+1) {
			return false
		}
	}
	return true
}

func sumOf(tasks, nodes []int) (sum int) {
	for _, i := range nodes {
		sum += tasks[i]
	}
	return sum
}

// better returns a balanced distribution that needs fewer than limit moves, or nil. It tries all that
// there are.
func (d distribution) better(limit int) []int {
	tasks := make([]int, len(d.have))
	var try func(i, left, moves int) bool
	try = func(i, left, moves int) bool {
		switch {
		case moves >= limit:
			return false
		case i == len(tasks):
			return left == 0 && d.isBalanced(tasks, d.all(), 0)
		}
		for n := 0; n <= min(left, d.limit(i)); n++ {
			if tasks[i] = n; try(i+1, left-n, moves+max(0, n-d.have[i])) {
				return true
			}
		}
		return false
	}
	if try(0, sumOf(d.have, d.all()), 0) {
		return tasks
	}
	return nil
}

// all returns the indexes of all nodes.
func (d distribution) all() []int {
	nodes := make([]int, len(d.have))
	for i := range nodes {
		nodes[i] = i
	}
	return nodes
}

// tasksOn returns the tasks of web on each node.
func (d distribution) tasksOn(b *Board) []int {
	tasks := make([]int, len(d.have))
	for i := range tasks {
		tasks[i] = b.byID[nodeN(i+1)].byService[web]
	}
	return tasks
}

// TestBalanceNeedsTheFewestMoves compares the result with every possible distribution.
func TestBalanceNeedsTheFewestMoves(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(1, 1))
	moved := 0
	for range 20_000 {
		d := randomDistribution(r)
		b, g := d.board(d.have), d.group()
		moves := b.balanceGroup(g)
		got := d.tasksOn(b)
		after := slices.Clone(d.have)
		for _, m := range moves {
			after[m.From[15]-1]--
			after[m.To[15]-1]++
		}
		if !slices.Equal(after, got) {
			t.Fatalf("%+v: the moves %v lead to %v, but the board has %v", d, moves, after, got)
		}
		if !d.isBalanced(got, d.all(), 0) {
			t.Fatalf("%+v: the tasks are then on %v, which is not balanced", d, got)
		}
		if fewer := d.better(len(moves)); fewer != nil {
			t.Fatalf("%+v: %d moves lead to %v; fewer would lead to %v", d, len(moves), got, fewer)
		}
		if again := d.board(got).balanceGroup(g); len(again) > 0 {
			t.Fatalf("%+v: a second call moves %v", d, again)
		}
		moved += len(moves)
	}
	if moved == 0 {
		t.Error("no case needed a move")
	}
}

func TestBalanceOfOneService(t *testing.T) {
	t.Parallel()
	paused := func(n *Node) { n.Availability = modelv1.Availability_AVAILABILITY_PAUSE }
	for _, tt := range []struct {
		name   string
		nodes  []Node
		have   []int // tasks of each node
		change func(*Board)
		failed map[id.ID]int64
		want   string // "from>to", with the numbers of the nodes
	}{
		{name: "a host has returned", nodes: []Node{ready(1, nil), ready(2, nil), ready(3, nil)}, have: []int{2, 1, 0}, want: "1>3"},
		{name: "a difference of one stays", nodes: []Node{ready(1, nil), ready(2, nil)}, have: []int{2, 1}},
		{name: "a paused node keeps its tasks and gets none", nodes: []Node{ready(1, paused), ready(2, paused), ready(3, nil), ready(4, nil)}, have: []int{5, 0, 3, 1}, want: "3>4"},
		{name: "tasks failed on the empty node", nodes: []Node{ready(1, nil), ready(2, nil)}, have: []int{3, 0}, failed: map[id.ID]int64{nodeN(2): 1}},
		{name: "a node where tasks failed keeps the others", nodes: []Node{ready(1, nil), ready(2, nil)}, have: []int{1, 1}, failed: map[id.ID]int64{nodeN(2): 1}},
		{name: "among equal nodes, the one with fewer tasks", nodes: []Node{ready(1, nil), ready(2, nil), ready(3, nil)}, have: []int{2, 0, 0}, want: "1>3",
			change: func(b *Board) { b.AddTask(nodeN(2), db, Resources{}, true) }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			b := NewBoard(tt.nodes)
			for i, n := range tt.have {
				for range n {
					b.AddTask(nodeN(i+1), web, Resources{}, true)
				}
			}
			if tt.change != nil {
				tt.change(b)
			}
			got := ""
			for _, m := range b.balanceGroup(&Group{Service: web, LastChoices: tt.failed}) {
				got += fmt.Sprintf("%d>%d", m.From[15], m.To[15])
			}
			if got != tt.want {
				t.Errorf("moves %q, want %q", got, tt.want)
			}
		})
	}
}

// TestBalanceAlsoEvensTheNodes uses many services with few tasks.
func TestBalanceAlsoEvensTheNodes(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(2, 2))
	for range 500 {
		count := 2 + r.IntN(5)
		var nodes []Node
		for n := range count {
			nodes = append(nodes, ready(n+1, nil))
		}
		groups, places := make(map[id.ID]*Group), make(map[id.ID][]id.ID)
		b := NewBoard(nodes)
		for s := range r.IntN(40) {
			service := id.ID{0: 7, 15: byte(s)}
			groups[service] = &Group{Service: service}
			for range 1 + r.IntN(3) {
				node := nodeN(1 + r.IntN(1+r.IntN(count)))
				places[service] = append(places[service], node)
				b.AddTask(node, service, Resources{}, true)
			}
		}
		for _, m := range b.Balance(groups) {
			i := slices.Index(places[m.Service], m.From)
			if i < 0 {
				t.Fatalf("move %v: the service has no task there", m)
			}
			places[m.Service][i] = m.To
		}
		after := NewBoard(nodes)
		for service, on := range places {
			for _, node := range on {
				after.AddTask(node, service, Resources{}, true)
			}
		}
		few := slices.MinFunc(after.nodes, func(x, y *nodeLoad) int { return x.tasks - y.tasks })
		many := slices.MaxFunc(after.nodes, func(x, y *nodeLoad) int { return x.tasks - y.tasks })
		if many.isMuchFuller(few) {
			t.Fatalf("nodes have %d and %d tasks", many.tasks, few.tasks)
		}
		if again := after.Balance(groups); len(again) > 0 {
			t.Fatalf("a second call moves %v", again)
		}
	}
}

// BenchmarkBalance balances 100,000 tasks after one of the nodes was away.
func BenchmarkBalance(b *testing.B) {
	for _, c := range []struct{ nodes, services, replicas int }{{1000, 1000, 100}, {100, 10_000, 10}, {100, 100_000, 1}, {100, 100, 1000}} {
		b.Run(fmt.Sprintf("nodes=%d,services=%d", c.nodes, c.services), func(b *testing.B) {
			for b.Loop() {
				b.StopTimer()
				board, groups := afterOneNodeWasAway(c.nodes, c.services, c.replicas)
				b.StartTimer()
				b.ReportMetric(float64(len(board.Balance(groups))), "moves")
			}
		})
	}
}

func afterOneNodeWasAway(count, services, replicas int) (*Board, map[id.ID]*Group) {
	var nodes []Node
	for n := range count {
		nodes = append(nodes, ready(n+1, nil))
	}
	board, groups := NewBoard(nodes), make(map[id.ID]*Group)
	last := board.byID[nodeN(count)]
	last.State = modelv1.NodeState_NODE_STATE_DOWN
	for s := range services {
		g := &Group{Service: id.ID{0: 7, 13: byte(s >> 16), 14: byte(s >> 8), 15: byte(s)}}
		groups[g.Service] = g
		board.Place(g, replicas)
	}
	last.State = modelv1.NodeState_NODE_STATE_READY
	return board, groups
}
