package session

import (
	"context"
	"testing"

	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

func TestJoinParts(t *testing.T) {
	t.Parallel()
	set := func(index uint64, complete bool, tasks ...byte) *dispatchv1.Assignments {
		a := &dispatchv1.Assignments{History: []byte("h"), Index: index, Complete: complete}
		for _, n := range tasks {
			a.Put = append(a.Put, &dispatchv1.Assignment{Task: []byte{n}})
			a.VolumeAttachments = &dispatchv1.AssignedAttachments{Attachments: append(a.GetVolumeAttachments().GetAttachments(), &dispatchv1.AssignedAttachment{})}
			a.Networks = &dispatchv1.NetworkState{Tasks: append(a.GetNetworks().GetTasks(), &dispatchv1.NetworkTask{Task: []byte{n}})}
		}
		return a
	}
	parts := []*dispatchv1.Assignments{set(7, false, 1, 2), set(7, false, 3)}
	got, err := joinParts(parts, set(7, true, 4))
	if err != nil || len(got.GetPut()) != 4 || len(got.GetNetworks().GetTasks()) != 4 || !got.GetComplete() {
		t.Errorf("joined %v, %v; want four tasks and their addresses, complete", got, err)
	}
	if n := len(got.GetVolumeAttachments().GetAttachments()); n != 4 {
		t.Errorf("joined %d volume attachments, want 4", n)
	}
	if _, err := joinParts(parts, set(8, true)); err == nil {
		t.Error("parts of two sets were joined")
	}
	if _, err := joinParts(parts, set(7, false)); err == nil {
		t.Error("an increment between the parts was accepted as the last part")
	}
	if got, err := joinParts(nil, set(9, false, 5)); err != nil || got.GetIndex() != 9 {
		t.Errorf("an increment = %v, %v; want it unchanged", got, err)
	}
}

// TestPartsAreAppliedTogether: a part alone would look like a set without the
// tasks of the others, which the agent would remove.
func TestPartsAreAppliedTogether(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		ctx, left := context.WithCancel(t.Context())
		defer left()
		ms := f.newStream(f.managers[0].entry, left)
		part := func(task byte) *dispatchv1.Assignments {
			return &dispatchv1.Assignments{Index: 5, Put: []*dispatchv1.Assignment{{Task: []byte{task}}}}
		}
		for task := range byte(2) {
			if err := ms.handle(ctx, &dispatchv1.SessionResponse{AssignmentsPart: part(task)}); err != nil || len(f.worker.appliedSets()) != 0 {
				t.Fatalf("after part %d: %v, %d sets applied, want none", task+1, err, len(f.worker.appliedSets()))
			}
		}
		last := part(2)
		last.Complete = true
		if err := ms.handle(ctx, &dispatchv1.SessionResponse{Assignments: last}); err != nil {
			t.Fatal(err)
		}
		if did := f.worker.appliedSets(); len(did) != 1 || len(did[0].GetPut()) != 3 || !did[0].GetComplete() {
			t.Errorf("applied %v, want one complete set of three tasks", did)
		}
	})
}
