package schedule

import (
	"testing"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/portspec"
)

func TestASuccessorSharesTheRoomOfItsPredecessorAndOfNoOtherTask(t *testing.T) {
	t.Parallel()
	port := []portspec.Port{{Number: 80}}
	for _, tt := range []struct {
		name     string
		old, new int64 // memory, of 10
		want     bool
		free     int64
	}{
		{name: "equal", old: 7, new: 7, want: true, free: 3},
		{name: "smaller", old: 7, new: 2, want: true, free: 3},
		{name: "greater", old: 7, new: 9, want: true, free: 1},
		{name: "too great", old: 7, new: 11, free: 3},
	} {
		b := NewBoard([]Node{ready(1, func(n *Node) { n.Capacity.MemoryBytes = 10 })})
		old := Predecessor{Node: nodeN(1), Reserve: Resources{MemoryBytes: tt.old, Ports: port}, Wanted: true}
		g := &Group{Service: web, MaxPerNode: 1, Reserve: Resources{MemoryBytes: tt.new, Ports: port}}
		b.AddTask(old.Node, web, old.Reserve, true)
		if reason, _ := b.RefusalInPlaceOf(g, old); (reason == "") != tt.want {
			t.Errorf("%s: refusal %q, want one: %v", tt.name, reason, !tt.want)
		}
		b.Vacate(web, old)
		b.InPlaceOf(g, old, func() (node id.ID) {
			if out := b.Place(g, 1); len(out.Nodes) > 0 {
				node = out.Nodes[0]
			}
			if node.IsZero() == tt.want {
				t.Errorf("%s: placed on %v, want a node: %v", tt.name, node, tt.want)
			}
			return node
		})
		for cause, other := range map[Cause]Group{
			None:         {Service: db, Reserve: Resources{MemoryBytes: tt.free}},
			LacksMemory:  {Service: db, Reserve: Resources{MemoryBytes: tt.free + 1}},
			PortInUse:    {Service: db, Reserve: Resources{Ports: port}},
			ReplicaLimit: {Service: web, MaxPerNode: 1},
		} {
			if got, reason := b.Cause(&other, old.Node); got != cause {
				t.Errorf("%s: another task %+v has cause %d (%s), want %d", tt.name, other, got, reason, cause)
			}
		}
	}
}
