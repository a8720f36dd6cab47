package reconcile

import (
	"log/slog"
	"slices"
	"testing"

	"github.com/skep-project/skep/internal/id"
)

// TestFullRoundPostponesServices checks that a service that is always
// dirty does not delay the others forever.
func TestFullRoundPostponesServices(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t)
	tc.node(0, nil)
	for n := range 4 {
		tc.create(n+1, 3, nil)
	}
	watch := newWatcher(tc.store)
	defer watch.close()
	var rounds [][]id.ID
	for len(rounds) < 3 {
		r := newRound(Config{Store: tc.store, DB: tc.db, Log: slog.New(slog.DiscardHandler)}, watch.update(), watch)
		r.maxUnits = 4 // reached after the second service
		r.services(watch)
		rounds = append(rounds, slices.Compact(slices.Clone(r.plans.owners)))
		watch.mark(serviceID(1))
	}
	want := [][]id.ID{{serviceID(1), serviceID(2)}, {serviceID(3), serviceID(4)}, {serviceID(1)}}
	if !slices.EqualFunc(rounds, want, slices.Equal) {
		t.Errorf("rounds planned %v, want %v", rounds, want)
	}
}

// TestPlansAreGroupedByNode checks that the slot plans for one node are stored
// together, even if the plan has many pages.
func TestPlansAreGroupedByNode(t *testing.T) {
	t.Parallel()
	const nodes, each = 50, 100 // in slot order, each node would be in all pages
	tc := newTestCluster(t)
	for n := range nodes {
		tc.node(n, nil)
	}
	tc.create(1, nodes*each, nil)
	watch := newWatcher(tc.store)
	defer watch.close()
	r := newRound(Config{Store: tc.store, DB: tc.db, Log: slog.New(slog.DiscardHandler)}, watch.update(), watch)
	r.services(watch)
	pages := make(map[string]int)
	for _, p := range r.plans.planned {
		for _, n := range p.Moves.GetNodes() {
			pages[string(n.GetNode())]++
		}
	}
	split := 0
	for _, n := range pages {
		if n > 1 {
			split++
		}
	}
	if len(pages) != nodes || split >= len(r.plans.planned) {
		t.Errorf("%d nodes have tasks, %d of them in more than one of %d pages; want few", len(pages), split, len(r.plans.planned))
	}
}
