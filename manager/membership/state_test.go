package membership

import (
	"testing"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestRecordStateStoresTheTimeOfADifference(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.do(putMember(&modelv1.Member{RaftId: 2, Node: nodeN(2).Bytes(), Address: "10.0.0.2:2377", Voter: true}))
	record := func(n byte, differs bool) *modelv1.Member {
		t.Helper()
		if err := f.RecordState(t.Context(), nodeN(n), differs); err != nil {
			t.Fatal(err)
		}
		return f.store.Snapshot().MemberByNode(nodeN(n))
	}
	if m := record(2, false); m.GetStateDiffersSince() != 0 {
		t.Errorf("a state that does not differ is recorded: %v", m)
	}
	first := record(2, true)
	if first.GetStateDiffersSince() == 0 || first.GetAddress() != "10.0.0.2:2377" || !first.GetVoter() {
		t.Errorf("after a difference the record is %v, want its time and the other fields unchanged", first)
	}
	if m := record(2, true); m != first {
		t.Errorf("the second difference changed the record from %v to %v", first, m)
	}
	if m := record(2, false); m.GetStateDiffersSince() != 0 {
		t.Errorf("after the state was replaced the record is still %v", m)
	}
	if m := record(3, true); m != nil {
		t.Errorf("a node that is not a manager has the record %v, want none", m)
	}
}
