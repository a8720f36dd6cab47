package node

import (
	"testing"

	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

func TestRemovalNeedsNewerRecord(t *testing.T) {
	t.Parallel()
	const me, since = 7, 100
	for _, tt := range []struct {
		name           string
		wish           *dispatchv1.DesiredNodeState
		gone, unopened bool
	}{
		{name: "no desired state yet"},
		{name: "the record names this member", wish: &dispatchv1.DesiredNodeState{Index: 120, Member: me}},
		{name: "the record is older than the member", wish: &dispatchv1.DesiredNodeState{Index: 99}},
		{name: "the record names no member", wish: &dispatchv1.DesiredNodeState{Index: 100}, gone: true, unopened: true},
		// The raft id is unknown while the log cannot be opened.
		{name: "the record names another member", wish: &dispatchv1.DesiredNodeState{Index: 120, Member: 8}, gone: true},
	} {
		if got := removedFromRaft(tt.wish, me, since); got != tt.gone {
			t.Errorf("%s: gone = %v, want %v", tt.name, got, tt.gone)
		}
		if got := removedUnopened(tt.wish, since); got != tt.unopened {
			t.Errorf("%s: takenOut = %v, want %v", tt.name, got, tt.unopened)
		}
	}
}
