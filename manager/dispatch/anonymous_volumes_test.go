package dispatch

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// deletionsOf returns the deletions first to last of a list.
func deletionsOf(list byte, first, last uint64) *dispatchv1.VolumeDeletions {
	d := &dispatchv1.VolumeDeletions{Last: &modelv1.DeletionMark{List: id.ID{list}.Bytes(), Number: last}}
	for n := first; n <= last; n++ {
		d.Entries = append(d.Entries, &dispatchv1.VolumeDeletion{Name: fmt.Sprint("copy", n)})
	}
	return d
}

func TestEachDeletionOfANodeBecomesOneEvent(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		known, reported *dispatchv1.VolumeDeletions
		want            string
	}{
		{nil, deletionsOf(1, 1, 2), "copy1 copy2"},
		{deletionsOf(1, 1, 2), deletionsOf(1, 1, 2), ""},
		{deletionsOf(1, 1, 2), deletionsOf(1, 1, 3), "copy3"},
		{deletionsOf(1, 1, 5), deletionsOf(1, 1, 3), ""},
		{deletionsOf(1, 1, 2), deletionsOf(2, 1, 1), "copy1"},
		{deletionsOf(1, 1, 2), deletionsOf(1, 6, 6), "the node has deleted 3 more copies, which only the log of its daemon names copy6"},
	} {
		var got []string
		for _, op := range deletionEvents(nodeN(1), tt.known.GetLast(), tt.reported) {
			got = append(got, op.GetEvent().GetName()+op.GetEvent().GetReason())
		}
		if strings.Join(got, " ") != tt.want {
			t.Errorf("%v after %v: events %q, want %q", tt.reported, tt.known.GetLast(), got, tt.want)
		}
	}
}

func TestFindingsAboutVolumesAreStoredWhenTheLevelRisesToSeven(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, _, follower *manager) {
		r.service()
		own, foreign := r.task(1, 1), r.task(2, 2)
		a := follower.open(ctx, t, 1, opening(1))
		a.sendAndWait(&dispatchv1.SessionRequest{Conditions: &dispatchv1.NodeConditions{Deletions: deletionsOf(1, 1, 2), MisplacedData: []*modelv1.MisplacedData{
			{Task: own.GetId(), Filled: "/data\x1b", Volume: "db"}, {Task: foreign.GetId(), Volume: "db"}, {Task: own.GetId(), Volume: "db; rm"},
		}}})
		status := func() *modelv1.NodeStatus { return r.Snapshot().Node(nodeN(1)).GetStatus() }
		if s := status(); s.GetLastDeletion() != nil || len(s.GetMisplacedData()) > 0 {
			t.Errorf("got %v at level 6, want no new field", s)
		}
		r.raiseLevel(featurelevel.Seventh)
		a.sendAndWait(&dispatchv1.SessionRequest{Heartbeat: 2})
		if s := status(); s.GetLastDeletion().GetNumber() != 2 || len(s.GetMisplacedData()) != 1 || strings.Contains(s.GetMisplacedData()[0].GetFilled(), "\x1b") {
			t.Errorf("got %v, want both deletions, and the valid finding about the node's own task in printable text", s)
		}
		a.sendAndWait(&dispatchv1.SessionRequest{Conditions: &dispatchv1.NodeConditions{}})
		if s := status(); s.GetLastDeletion().GetNumber() != 2 || len(s.GetMisplacedData()) > 0 {
			t.Errorf("got %v after an empty report, want only the position in the list", s)
		}
	})
}
