package schedule

import (
	"slices"
	"testing"

	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestNodesOnWhichTasksFailComeLast(t *testing.T) {
	t.Parallel()
	for _, spread := range [][]string{nil, {"node.labels.zone"}} {
		for _, tt := range []struct {
			name     string
			failedAt map[id.ID]int64
			want     []int
		}{
			{"a node without a failure gets all", map[id.ID]int64{nodeN(1): 5, nodeN(3): 6}, []int{2, 2}},
			{"else the oldest failure comes first, and tasks still spread", map[id.ID]int64{nodeN(1): 7, nodeN(2): 6, nodeN(3): 5}, []int{3, 2}},
		} {
			var nodes []Node
			for i, zone := range []string{"a", "b", "c"} {
				nodes = append(nodes, ready(i+1, func(n *Node) { n.Labels = map[string]string{"zone": zone} }))
			}
			g := must(t, &modelv1.TaskTemplate{Placement: &modelv1.Placement{Spread: spread}}, web)
			g.LastChoices = tt.failedAt
			if got := numbers(NewBoard(nodes).Place(g, 2).Nodes); !slices.Equal(got, tt.want) {
				t.Errorf("%s, spread %v: placed on %v, want %v", tt.name, spread, got, tt.want)
			}
		}
	}
}

func TestOnlyStartingTasksCountAmongNodesThatHaveRejectedATask(t *testing.T) {
	t.Parallel()
	for _, spread := range [][]string{nil, {"node.labels.zone"}} {
		var nodes []Node
		for i, zone := range []string{"a", "b", "c"} {
			nodes = append(nodes, ready(i+1, func(n *Node) { n.Labels = map[string]string{"zone": zone} }))
		}
		b := NewBoard(nodes)
		for _, n := range []int{2, 2, 2, 3} {
			b.AddTask(nodeN(n), web, Resources{}, true)
		}
		g := must(t, &modelv1.TaskTemplate{Placement: &modelv1.Placement{Spread: spread}}, web)
		g.LastChoices, g.Starting = map[id.ID]int64{nodeN(1): 7, nodeN(2): 6, nodeN(3): 5}, map[id.ID]int{nodeN(3): 1}
		if got, want := numbers(b.Place(g, 3).Nodes), []int{2, 1, 3}; !slices.Equal(got, want) {
			t.Errorf("spread %v: placed on %v, want %v", spread, got, want)
		}
	}
}

func TestABrokenPairComesAfterHealthyNodesAndBeforeThoseOnWhichTasksFail(t *testing.T) {
	t.Parallel()
	b := NewBoard([]Node{ready(1, func(*Node) {}), ready(2, func(n *Node) { n.InBrokenPair = true }), ready(3, func(*Node) {})})
	g := must(t, &modelv1.TaskTemplate{Placement: &modelv1.Placement{MaxReplicasPerNode: 2}}, web)
	g.NeedsDataPath, g.LastChoices = true, map[id.ID]int64{nodeN(1): 5}
	if got, want := numbers(b.Place(g, 5).Nodes), []int{3, 3, 2, 2, 1}; !slices.Equal(got, want) {
		t.Errorf("placed on %v, want %v", got, want)
	}
}
