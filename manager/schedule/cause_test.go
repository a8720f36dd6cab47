package schedule

import "testing"

func TestEachFilterHasItsOwnCause(t *testing.T) {
	t.Parallel()
	seen := make(map[Cause]bool)
	for i, f := range filters {
		if f.cause == None || seen[f.cause] {
			t.Errorf("filter %d has the cause %d, want one that no other filter has", i, f.cause)
		}
		seen[f.cause] = true
	}
	b := NewBoard([]Node{ready(1, nil), ready(2, disk)})
	if got, _ := b.Cause(&Group{}, nodeN(1)); got != None {
		t.Errorf("a usable node has the cause %d", got)
	}
	if got, _ := b.Cause(&Group{}, nodeN(2)); got != Faulty {
		t.Errorf("a node with a full disk has the cause %d, want Faulty", got)
	}
}
