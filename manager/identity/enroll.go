package identity

import (
	"bytes"
	"context"
	"encoding/hex"
	"fmt"
	"maps"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca/authority"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// PendingFor is how long a node can wait for approval. Then the leader deletes it.
	PendingFor = 24 * time.Hour
	// maxPending limits the nodes that wait for approval. Further ones are refused.
	maxPending = 256

	pending  = modelv1.Membership_MEMBERSHIP_PENDING
	accepted = modelv1.Membership_MEMBERSHIP_ACCEPTED
)

// Enroll returns the node with the key of e, and creates it if necessary. A refused
// machine, or a pending one that asks again, causes no log entry.
func (reg *Registry) Enroll(ctx context.Context, e authority.EnrollRequest, prepare authority.Prepare) (authority.EnrollResult, error) {
	fresh := id.New() // all retries use the same id
	var out authority.EnrollResult
	_, err := reg.db.Update(ctx, nil, func(tx *store.Tx) (err error) {
		if owner, ok := tx.Holder(store.ClaimEnrolmentKey, hex.EncodeToString(e.Key.SHA256[:])); ok {
			out, err = repeatEnrollment(tx, owner, e, prepare)
			return err
		}
		out, err = createNode(tx, fresh, e, prepare)
		return err
	})
	return out, err
}

// repeatEnrollment answers a repeated request, whose key already has a node. It returns the same
// certificate record, or the first one if the node has been accepted since.
func repeatEnrollment(tx *store.Tx, node id.ID, e authority.EnrollRequest, prepare authority.Prepare) (authority.EnrollResult, error) {
	n := tx.Node(node)
	if n == nil {
		return authority.EnrollResult{}, fmt.Errorf("node %s: its key is claimed, but the node does not exist: %w", node, errdefs.ErrFailedPrecondition)
	}
	if err := checkSameEnrollment(tx, n, e); err != nil {
		return authority.EnrollResult{}, err
	}
	if err := checkFIPS(tx, e); err != nil {
		return authority.EnrollResult{}, err
	}
	switch {
	case n.GetCurrent() != nil && !signable(tx, n.GetCurrent()):
		record, err := reissueCertificate(tx, n, prepare)
		return authority.EnrollResult{Node: node, Record: record}, err
	case n.GetCurrent() != nil:
		return authority.EnrollResult{Node: node, Record: n.GetCurrent()}, nil
	case n.GetMembership() == pending:
		return authority.EnrollResult{Node: node, Expires: pendingUntil(n)}, nil
	}
	record, err := prepare(node, n.GetSpec().GetRole(), 1, time.Now())
	if err != nil {
		return authority.EnrollResult{}, err
	}
	n = proto.CloneOf(n)
	n.Current = record
	return authority.EnrollResult{Node: node, Record: record}, tx.PutNode(n)
}

// pendingUntil returns the time at which the wait of a pending node ends.
func pendingUntil(n *modelv1.Node) int64 { return n.GetMeta().GetCreatedAt() + int64(PendingFor) }

// checkSameEnrollment returns an error if the key enrolled its node with another role, or if
// the node has another certificate now. The token may have ended since, because that
// enrollment already counted it.
func checkSameEnrollment(tx *store.Tx, n *modelv1.Node, e authority.EnrollRequest) error {
	node, role := id.Of(n.GetId()), e.Role
	if role == 0 {
		t, err := presentedToken(tx, n, e)
		if err != nil {
			return err
		}
		role = t.GetRole()
	}
	had := n.GetSpec().GetRole() // the role of a pending node
	if n.GetCurrent() != nil {
		had = n.GetCurrent().GetRole()
		if !bytes.Equal(n.GetCurrent().GetKeySha256(), e.Key.SHA256[:]) {
			return fmt.Errorf("this key enrolled node %s, which has another certificate now; join with a new key: %w",
				node, errdefs.ErrFailedPrecondition)
		}
	}
	if had != role {
		return fmt.Errorf("this key enrolled node %s with a token for another role; join with a new key: %w",
			node, errdefs.ErrFailedPrecondition)
	}
	return nil
}

// presentedToken returns the token that e presents. If the token created n, it may have ended.
func presentedToken(tx *store.Tx, n *modelv1.Node, e authority.EnrollRequest) (*modelv1.JoinToken, error) {
	if bytes.Equal(n.GetTokenHash(), e.Hash) {
		return findToken(tx, e.PresentedToken)
	}
	return validToken(tx, e)
}

// createNode creates the node of a new machine.
func createNode(tx *store.Tx, node id.ID, e authority.EnrollRequest, prepare authority.Prepare) (authority.EnrollResult, error) {
	t, err := validToken(tx, e)
	if err != nil {
		return authority.EnrollResult{}, err
	}
	if err := checkFIPS(tx, e); err != nil {
		return authority.EnrollResult{}, err
	}
	at := tx.Base().Now()
	n := newNode(node, e, t)
	if t.GetApprove() {
		if err := checkPendingLimit(tx); err != nil {
			return authority.EnrollResult{}, err
		}
	} else if n.Current, err = prepare(node, n.GetSpec().GetRole(), 1, time.Now()); err != nil {
		return authority.EnrollResult{}, err
	}
	if t.GetId() != nil {
		if err := recordUse(tx, t, useOf(n, e, at)); err != nil {
			return authority.EnrollResult{}, err
		}
	}
	if err := tx.PutNode(n); err != nil {
		return authority.EnrollResult{}, err
	}
	out := authority.EnrollResult{Node: node, Record: n.GetCurrent()}
	if out.Record == nil {
		out.Expires = at.Add(PendingFor).UnixNano()
	}
	return out, tx.Claim(store.ClaimEnrolmentKey, hex.EncodeToString(e.Key.SHA256[:]), node)
}

// checkFIPS returns an error if the cluster requires FIPS 140-3 mode and the machine does not
// report it. The check uses up no token.
func checkFIPS(tx *store.Tx, e authority.EnrollRequest) error {
	if tx.Cluster().GetFips() && !e.FIPS {
		return rpc.RefuseFIPS("enrol")
	}
	return nil
}

// checkPendingLimit returns an error if too many nodes wait for approval.
func checkPendingLimit(tx *store.Tx) error {
	waiting := 0
	for n := range tx.Nodes() {
		if n.GetMembership() == pending {
			waiting++
		}
	}
	if waiting < maxPending {
		return nil
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrResourceExhausted, "%d nodes wait for approval, which is the maximum", waiting),
		`accept or reject some of them first: "ctl node ls --filter membership=pending"`)
}

// newNode returns the record of a machine that joins with token t.
func newNode(node id.ID, e authority.EnrollRequest, t *modelv1.JoinToken) *modelv1.Node {
	availability := e.Availability
	if availability == modelv1.Availability_AVAILABILITY_UNSPECIFIED {
		availability = modelv1.Availability_AVAILABILITY_ACTIVE
	}
	n := &modelv1.Node{
		Id:   node.Bytes(),
		Spec: &modelv1.NodeSpec{Role: t.GetRole(), Availability: availability, Labels: maps.Clone(t.GetLabels())},
		// The role changes when the node becomes a member of the raft group.
		Role:         modelv1.Role_ROLE_WORKER,
		Membership:   accepted,
		Description:  &modelv1.NodeDescription{Hostname: e.Hostname, Address: e.Address, Fips: e.FIPS},
		Status:       &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_UNKNOWN, Message: "joined, not connected yet", ObservedAddress: e.Address},
		TokenHash:    e.Hash,
		JoinedFrom:   e.Address,
		EnrolmentKey: e.Key.SHA256[:],
		GoneAfter:    t.GetGoneAfter(),
	}
	if t.GetApprove() {
		n.Membership, n.Status.Message = pending, "waits for approval"
	}
	return n
}
