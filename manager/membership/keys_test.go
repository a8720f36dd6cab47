package membership

import (
	"testing"

	"github.com/containerd/errdefs"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
)

func TestOnlyMembersWithTheManagerRoleGetTheKeyring(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.node(2, modelv1.Role_ROLE_MANAGER)
	if _, err := f.Ring(asNode(t.Context(), 2), &raftv1.RingRequest{}); !errdefs.IsPermissionDenied(err) {
		t.Errorf("GetKeyring before the node is a member: %v, want PermissionDenied", err)
	}
	f.addLearner(2, 22)
	resp, err := f.Ring(asNode(t.Context(), 2), &raftv1.RingRequest{})
	if err != nil || resp.GetKeyring().GetActive() != 7 {
		t.Errorf("GetKeyring of a learner = %v, %v; want the keyring", resp, err)
	}
	f.node(2, modelv1.Role_ROLE_WORKER) // demoted, but still a member
	if _, err := f.Ring(asNode(t.Context(), 2), &raftv1.RingRequest{}); !errdefs.IsPermissionDenied(err) {
		t.Errorf("GetKeyring of a demoted member: %v, want PermissionDenied", err)
	}
	if _, err := f.Kept(asNode(t.Context(), 2), &raftv1.KeptRequest{Kept: 9}); !errdefs.IsPermissionDenied(err) || len(f.kept) > 0 {
		t.Errorf("ReportKeys of a demoted member recorded %v, %v; want PermissionDenied", f.kept, err)
	}
	if _, err := f.Ring(t.Context(), &raftv1.RingRequest{}); !errdefs.IsPermissionDenied(err) {
		t.Errorf("GetKeyring without a caller: %v, want PermissionDenied", err)
	}
}

func TestTheRecipientOfTheKeyringIsRecordedFirst(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.node(2, modelv1.Role_ROLE_MANAGER)
	f.recipientErr = errdefs.ErrUnavailable
	if resp, err := f.Join(asNode(t.Context(), 2), &raftv1.JoinRequest{RaftId: 22, Address: "10.0.0.2:2377"}); !errdefs.IsUnavailable(err) {
		t.Errorf("Join without a record of the recipient = %v, %v; want Unavailable", resp, err)
	}
	f.recipientErr = nil
	if _, err := f.Join(asNode(t.Context(), 2), &raftv1.JoinRequest{RaftId: 22, Address: "10.0.0.2:2377"}); err != nil || len(f.keyringRecipients) != 2 || f.keyringRecipients[1] != nodeN(2) {
		t.Errorf("recipients of the keyring = %v, %v; want node 2", f.keyringRecipients, err)
	}
}
