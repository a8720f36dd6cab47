package identity

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// previousCertDialTime is how long a superseded certificate still opens connections.
	// previousCertStreamTime is how long its connections stay open. A node needs both if the answer
	// to its renewal was lost.
	previousCertDialTime   = time.Minute
	previousCertStreamTime = time.Hour
	// catchUpTimeout limits the wait for the leader's entries when a certificate is newer than
	// its record here.
	catchUpTimeout = 2 * time.Second
	// memberCatchUpTimeout is the same limit for a member's raft stream. The stream may be the
	// leader's only one, and this manager starts an election after 0.6 s without it.
	memberCatchUpTimeout = 400 * time.Millisecond
)

// Authorizer checks the certificates of nodes and users against their current records
// (see "Certificate generation" and "Quorum contact" in ordering-rules.md).
type Authorizer struct {
	// Store holds the records. Required.
	Store *store.Store
	// Barrier returns when this replica has all entries that were committed before the
	// call. Required.
	Barrier func(ctx context.Context) error
	// InContact reports whether this manager is in contact with the quorum.
	// Required.
	InContact func() bool
	// StaleOK returns nil while this manager may use its possibly outdated records for
	// stale reads. Nil means never.
	StaleOK func(ctx context.Context) error
	// IsJoinPeer reports whether a node is one of the peers that this manager received when
	// it joined. Its replica is empty until one of them sends the log. The function is
	// not used once the replica has members. May be nil.
	IsJoinPeer func(node id.ID) bool
	// Managers returns the newest list of managers that this node's agent has received from
	// another manager. May be nil.
	Managers func() *cav1.ManagerList

	// unconfirmed is true if a raft stream was accepted with a certificate that is newer
	// than its record here.
	unconfirmed atomic.Bool
	// confirmed is the start time of the last barrier with which Watch checked such
	// streams.
	confirmed atomic.Pointer[time.Time]
}

var _ rpc.Authorizer = (*Authorizer)(nil)

// certStatus is the result of comparing a certificate with its record.
type certStatus int

const (
	certCurrent    certStatus = iota
	certPrevious              // the certificate before the current one
	certUntrusted             // signed by a root that the cluster does not trust
	certSuperseded            // superseded twice, or another key with this generation
	certRevoked               // current or previous, but revoked
	certNewer                 // this replica is behind, or the state was restored from a backup
	certUnknown               // there is no record
	certListed                // there is no record yet, see ListedManager
)

// certificates is the record of a node or user, with its current and its previous certificate.
type certificates interface {
	GetCurrent() *modelv1.Certificate
	GetPrevious() *modelv1.Certificate
}

func checkCertificate(snap *store.Snapshot, p rpc.Proof) (*modelv1.Node, certStatus) {
	n := snap.Node(p.Identity.Node)
	if n == nil {
		return nil, certUnknown
	}
	status := compare(snap.Cluster().GetRoot(), store.Trusted, n, p.Generation, p.KeySHA256)
	if (status == certCurrent || status == certPrevious) && p.Generation <= n.GetRevoked() {
		return n, certRevoked
	}
	return n, status
}

// compare compares a certificate with a record. accepts judges the root that has signed the recorded certificate.
func compare(root *modelv1.RootCA, accepts func(root *modelv1.RootCA, issuer []byte) bool, have certificates, generation uint64, key ca.Digest) certStatus {
	cur, prev := have.GetCurrent(), have.GetPrevious()
	switch {
	case generation > cur.GetGeneration():
		return certNewer
	case generation == cur.GetGeneration() && bytes.Equal(key[:], cur.GetKeySha256()):
		if !accepts(root, cur.GetIssuer()) {
			return certUntrusted
		}
		return certCurrent
	case prev != nil && generation == prev.GetGeneration() && bytes.Equal(key[:], prev.GetKeySha256()):
		if !accepts(root, prev.GetIssuer()) {
			return certUntrusted
		}
		return certPrevious
	}
	return certSuperseded
}

// errRootDropped returns the error for a certificate of a root that the cluster does not
// trust.
func errRootDropped(whose, hint string) error {
	return rpc.Refuse(rpc.Errorf(errdefs.ErrUnauthenticated,
		"certificate of %s: the root that signed it was rotated and is no longer trusted", whose), hint)
}

// rejoinHint is the hint for a node whose certificate is not valid.
const rejoinHint = `run on that node: "ctl swarm leave --force", then "ctl swarm join" with a token of the swarm`

// Node returns the role of a node whose certificate is current.
func (a *Authorizer) Node(ctx context.Context, p rpc.Proof) (modelv1.Role, error) {
	if err := a.checkContact(ctx, p.Open, false); err != nil {
		return 0, err
	}
	n, status := checkCertificate(a.Store.Snapshot(), p)
	if status == certNewer || status == certUnknown {
		if p.Open {
			return a.openStreamRole(n, status, p)
		}
		// This replica may be behind, so wait for the newest entries and check again.
		wait, stop := context.WithTimeout(ctx, catchUpTimeout)
		defer stop()
		if err := a.Barrier(wait); err != nil {
			return 0, fmt.Errorf("node %s: this manager's copy of the record is out of date: %w", p.Identity.Node, err)
		}
		n, status = checkCertificate(a.Store.Snapshot(), p)
	}
	return nodeResult(n, status, p)
}

// checkContact returns an error if this manager is out of contact with the quorum. Open
// streams and permitted stale reads are exceptions.
func (a *Authorizer) checkContact(ctx context.Context, open, stale bool) error {
	if open || a.InContact() {
		return nil
	}
	if stale && a.StaleOK != nil {
		return a.StaleOK(ctx)
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrUnavailable, "this manager is out of contact with the other managers"),
		"ask another manager")
}

// openStreamRole returns the role for an open stream without waiting. A deleted record ends the
// stream; a record that is behind does not.
func (a *Authorizer) openStreamRole(n *modelv1.Node, status certStatus, p rpc.Proof) (modelv1.Role, error) {
	if status == certUnknown && a.InContact() {
		return 0, errRemoved(p.Identity.Node)
	}
	if status == certNewer {
		return n.GetRole(), nil
	}
	return 0, fmt.Errorf("node %s: this manager has no record of it: %w", p.Identity.Node, errdefs.ErrUnavailable)
}

func nodeResult(n *modelv1.Node, status certStatus, p rpc.Proof) (modelv1.Role, error) {
	switch status {
	case certCurrent:
		return n.GetRole(), nil
	case certPrevious:
		return n.GetRole(), checkPreviousCertificate(n, p)
	case certUnknown:
		return 0, errRemoved(p.Identity.Node)
	case certUntrusted:
		return 0, errRootDropped("node "+p.Identity.Node.String(), rejoinHint)
	case certNewer:
		if p.Method == cav1.Authority_Renew_FullMethodName {
			return n.GetRole(), nil // Registry.Renew also requires a join token
		}
		return 0, errNewerThanRecord(p.Identity, n)
	case certRevoked:
		if p.Method == cav1.Authority_Renew_FullMethodName {
			return n.GetRole(), nil // Registry.Renew makes it wait for approval
		}
		return 0, errRevoked(n)
	case certSuperseded:
		if p.Method == cav1.Authority_Renew_FullMethodName {
			return n.GetRole(), nil // Registry.Renew makes it wait for approval
		}
	}
	return 0, errSuperseded(p.Identity)
}

// checkPreviousCertificate returns an error unless the previous certificate is still valid. It may
// always repeat the request that replaced it, because the answer may have been lost. Its
// connections stay open for an hour, and it opens new ones for a minute.
func checkPreviousCertificate(n *modelv1.Node, p rpc.Proof) error {
	if p.Method == cav1.Authority_Renew_FullMethodName {
		return nil // Registry.Renew accepts only the recorded key
	}
	if stillValid(n.GetPrevious(), p.Since) {
		return nil
	}
	return errSuperseded(p.Identity)
}

// stillValid reports whether a superseded certificate is still valid on a connection that
// was opened at since.
func stillValid(c *modelv1.Certificate, since time.Time) bool {
	at := time.Unix(0, c.GetSupersededAt())
	return since.Before(at.Add(previousCertDialTime)) && time.Now().Before(at.Add(previousCertStreamTime))
}

// Member returns nil if p's node is in the latest raft group that this manager knows, and
// its certificate is not older than the recorded one. For an unknown member and for a newer
// certificate it waits for the newest entries and checks again. If no quorum answers, it accepts a
// known member and a listed manager (see ListedManager), because either may be the one that sends the missing
// records. Watch checks such streams later. An unknown one gets an error of kind Unavailable: it may have
// joined a moment ago.
func (a *Authorizer) Member(ctx context.Context, p rpc.Proof) error {
	status, err := a.member(p)
	switch {
	case status != certNewer && status != certListed && status != certUnknown:
		return err
	case p.Open && status == certUnknown:
		return err // the member was removed
	case p.Open:
		if at := a.confirmed.Load(); at != nil && at.After(p.Since) {
			return err
		}
	case a.catchUpForMember(ctx):
		_, err = a.member(p)
		return err
	case status == certUnknown:
		return rpc.Errorf(errdefs.ErrUnavailable, "this manager does not know yet whether node %s is a member of the raft group", p.Identity.Node)
	}
	a.unconfirmed.Store(true)
	return nil
}

// catchUpForMember reports whether this replica now has all entries that were committed before the
// call.
func (a *Authorizer) catchUpForMember(ctx context.Context) bool {
	if !a.InContact() {
		return false
	}
	ctx, stop := context.WithTimeout(ctx, memberCatchUpTimeout)
	defer stop()
	return a.Barrier(ctx) == nil
}

// member checks a member against this replica's current state. The error is the result if the replica
// has all records.
func (a *Authorizer) member(p rpc.Proof) (certStatus, error) {
	snap := a.Store.Snapshot()
	node := p.Identity.Node
	if snap.MemberByNode(node) == nil {
		err := rpc.Errorf(errdefs.ErrPermissionDenied, "node %s is not a member of the raft group", node)
		switch {
		case a.IsJoinPeer != nil && hasNoMembers(snap) && a.IsJoinPeer(node):
			return certCurrent, nil
		case a.Managers != nil && ListedManager(a.Managers(), snap, p.Identity) != nil:
			return certListed, err
		}
		return certUnknown, err
	}
	n, status := checkCertificate(snap, p)
	switch status {
	case certCurrent:
		return status, nil
	case certNewer:
		return status, errNewerThanRecord(p.Identity, n)
	case certPrevious:
		return status, checkPreviousCertificate(n, p)
	case certUntrusted:
		return status, errRootDropped("node "+node.String(), rejoinHint)
	case certRevoked:
		return status, errRevoked(n)
	case certUnknown, certSuperseded, certListed:
	}
	return status, errSuperseded(p.Identity)
}

// ListedManager returns the entry of a node in a list of managers, if the list is newer than snap and has
// the node's key. Otherwise it returns nil. Such a node became a manager while this replica had no
// contact. It may lead now, and then only it can send the record that shows this.
//
// The node's agent gets the list from a manager in contact with the quorum. So the list does not contain
// a removed manager, even if its certificate is still valid.
func ListedManager(list *cav1.ManagerList, snap *store.Snapshot, who ca.Identity) *cav1.Manager {
	c := snap.Cluster() // nil while a new manager waits for the log
	if list.GetIndex() <= snap.Index() || c != nil && !bytes.Equal(list.GetHistory(), c.GetHistory()) {
		return nil
	}
	isKey := func(key []byte) bool { return bytes.Equal(key, who.KeySHA256[:]) }
	for _, m := range list.GetManagers() {
		if bytes.Equal(m.GetNode(), who.Node[:]) && slices.ContainsFunc(m.GetKeys(), isKey) {
			return m
		}
	}
	return nil
}

func hasNoMembers(snap *store.Snapshot) bool {
	for range snap.Members() {
		return false
	}
	return true
}
