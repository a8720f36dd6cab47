package identity

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca/authority"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// ExpiredGrace is how long after the expiry of its certificate a node may renew it, if
// the cluster's settings have no other value.
const ExpiredGrace = 30 * 24 * time.Hour

// Renew returns the caller's next certificate. For a repeated request it returns the
// recorded one, else a new generation with the role in the node's spec.
//
// A certificate that is newer than its record means that the state was restored from a
// backup. Then the caller also needs a join token. An expired or revoked certificate is
// renewed if the cluster's settings allow it; otherwise the node waits for approval.
//
// Certificates use the leader's clock and not log time, because clocks check them, and
// log time may be ahead of all clocks.
func (reg *Registry) Renew(ctx context.Context, r authority.Renewal, prepare authority.Prepare) (authority.EnrollResult, error) {
	var out authority.EnrollResult
	_, err := reg.db.Update(ctx, nil, func(tx *store.Tx) (err error) {
		out, err = renew(tx, r, prepare, time.Now())
		return err
	})
	return out, err
}

func renew(tx *store.Tx, r authority.Renewal, prepare authority.Prepare, now time.Time) (authority.EnrollResult, error) {
	node := r.Caller.Node
	old := tx.Node(node)
	if old == nil {
		return authority.EnrollResult{}, errRemoved(node)
	}
	current := old.GetCurrent()
	again := bytes.Equal(current.GetKeySha256(), r.Key.SHA256[:])
	if again && now.UnixNano() < current.GetNotAfter() && current.GetGeneration() > old.GetRevoked() && signable(tx, current) {
		return authority.EnrollResult{Node: node, Record: current}, nil
	}
	ahead := r.Caller.Generation > current.GetGeneration()
	switch {
	case ahead && r.Token == nil:
		return authority.EnrollResult{}, errNewerThanRecord(r.Caller, old)
	case ahead:
		if err := checkRejoinToken(tx, old, r); err != nil {
			return authority.EnrollResult{}, err
		}
	}
	n := proto.CloneOf(old)
	if !ahead {
		if why, err := approvalReason(tx, old, r, now); err != nil {
			return authority.EnrollResult{}, err
		} else if why != "" {
			return authority.EnrollResult{Node: node}, waitForApproval(tx, n, r, why)
		}
	}
	next, err := prepare(node, old.GetSpec().GetRole(), max(current.GetGeneration(), r.Caller.Generation)+1, now)
	if err != nil {
		return authority.EnrollResult{}, err
	}
	switch {
	case ahead: // the caller's certificate, so that it can repeat the request
		n.Previous = presentedCertificate(r.Caller)
	case !again: // else the current one was not delivered, or its root was replaced
		n.Previous = n.GetCurrent()
	}
	if n.GetPrevious() != nil {
		n.Previous.SupersededAt = tx.Base().Now().UnixNano()
	}
	n.Current, n.Wait = next, nil
	return authority.EnrollResult{Node: node, Record: next}, tx.PutNode(n)
}

// approvalReason is like late, but a valid join token replaces the approval.
func approvalReason(tx *store.Tx, n *modelv1.Node, r authority.Renewal, now time.Time) (why string, err error) {
	why, err = lateReason(tx, n, r, now)
	if r.Token != nil && (err != nil || why != "") {
		return "", checkRejoinToken(tx, n, r)
	}
	return why, err
}

// lateReason returns the reason why the renewal needs approval, or "". It needs one if the
// certificate was revoked or superseded, or if it has expired and the cluster's settings
// require one. It returns an error if no approval is possible.
func lateReason(tx *store.Tx, n *modelv1.Node, r authority.Renewal, now time.Time) (why string, err error) {
	since := now.Sub(r.Caller.NotAfter)
	revoked := r.Caller.Generation <= n.GetRevoked()
	current := n.GetCurrent().GetKeySha256()
	// A previous certificate may only repeat the request that superseded it.
	old := !bytes.Equal(current, r.Caller.KeySHA256[:]) && !bytes.Equal(current, r.Key.SHA256[:])
	if !revoked && !old && since <= 0 {
		return "", nil
	}
	if w := n.GetWait(); w.GetVerdict() == modelv1.RenewalWait_VERDICT_ACCEPTED && bytes.Equal(w.GetKey(), r.Key.SHA256[:]) {
		return "", nil
	}
	if revoked {
		return "its certificates were revoked", nil
	}
	if since > 0 {
		if why, err = expiredReason(tx, r, since); why != "" || err != nil {
			return why, err
		}
	}
	if old {
		return "a newer certificate has replaced this one: the host was restored from an older image, or is a copy", nil
	}
	return "", nil
}

// expiredReason is the part of late for an expired certificate. since is the time after its expiry.
func expiredReason(tx *store.Tx, r authority.Renewal, since time.Duration) (why string, err error) {
	why = "its certificate expired at " + r.Caller.NotAfter.UTC().Format(time.RFC3339)
	if tx.MemberByNode(r.Caller.Node) != nil && since <= rpc.ExpiredGrace {
		return "", nil // otherwise a cluster that was off for long could not start
	}
	spec, grace := tx.Cluster().GetSpec(), ExpiredGrace
	if d := time.Duration(spec.GetExpiredGrace()); d > 0 {
		grace = d
	}
	switch mode := spec.GetExpiredRenewal(); {
	case mode == modelv1.ExpiredRenewal_EXPIRED_RENEWAL_NEVER:
		return "", errExpired(r, why+", and the swarm does not renew expired certificates")
	case since > grace:
		return "", errExpired(r, fmt.Sprintf("%s, and the swarm renews certificates only up to %v after that", why, grace))
	case mode == modelv1.ExpiredRenewal_EXPIRED_RENEWAL_APPROVE:
		return why, nil
	}
	return "", nil
}

func errExpired(r authority.Renewal, why string) error {
	return rpc.Refuse(rpc.Errorf(errdefs.ErrPermissionDenied, "node %s: %s", r.Caller.Node, why),
		keepIdentityHint)
}

// waitForApproval records that a node waits for approval of its next certificate. A repeated request
// writes nothing.
func waitForApproval(tx *store.Tx, n *modelv1.Node, r authority.Renewal, why string) error {
	w := n.GetWait()
	if w.GetVerdict() == modelv1.RenewalWait_VERDICT_REJECTED {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrPermissionDenied, "node %s: %s, and an operator rejected its renewal", r.Caller.Node, why),
			`leave and join again: "ctl swarm leave --force", then "ctl swarm join"`)
	}
	if bytes.Equal(w.GetKey(), r.Key.SHA256[:]) {
		return nil
	}
	// If two machines have the same identity, the first one keeps the entry. Otherwise
	// the entry could change while an operator decides on it.
	if at := tx.Base().Now(); w != nil && w.GetVerdict() == modelv1.RenewalWait_VERDICT_UNSPECIFIED && at.UnixNano() < w.GetAskedAt()+int64(PendingFor) {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrPermissionDenied, "node %s: %s, and another machine at %s waits for approval with this identity",
			r.Caller.Node, why, w.GetFrom()), `an operator decides with "ctl node accept" or "ctl node reject"`)
	}
	n.Wait = &modelv1.RenewalWait{Key: r.Key.SHA256[:], From: r.Address, AskedAt: tx.Base().Now().UnixNano(), Reason: why}
	return tx.PutNode(n)
}
