package compromise

import (
	"bytes"
	"slices"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// An action is the next step.
type action int

const (
	// wait: another package must finish its part first, or there is nothing to do.
	wait action = iota
	// endTokens: revoke some of the existing join tokens.
	endTokens
	// endLogins: delete some of the logins.
	endLogins
	// removeMembers: membership has removed the compromised managers. Delete the nodes that are to
	// be deleted, and request a new data key.
	removeMembers
	// replace: replace the unlock key and start the root rotation.
	replace
	// end: no node trusts the old root; finish.
	end
)

// plan returns the next step. Equal snapshots give equal steps.
func plan(snap *store.Snapshot) action {
	c := snap.Cluster()
	condemnation := c.GetCondemnation()
	switch {
	case condemnation == nil:
		return wait
	case len(validTokens(snap, 1)) > 0:
		return endTokens
	case snap.CountLogins() > 0:
		return endLogins
	case slices.ContainsFunc(condemnation.GetNodes(), func(n *modelv1.Condemned) bool { return isManager(snap, n.GetNode()) }):
		return wait
	case condemnation.GetStep() < stepDataKey:
		return removeMembers
	case condemnation.GetStep() == stepDataKey && dataKeyReplaced(c):
		return replace
	case condemnation.GetStep() == stepDataKey, c.GetRoot().GetRotation() != nil:
		return wait
	case knowsSigner(c):
		return replace // the rotation was aborted or failed
	}
	return end
}

// usersOfAncestors returns the users who have access with a certificate of a previous root, which ends with the recovery. After a
// rotation of the recovery there are none. With an external CA there is no such rotation.
func usersOfAncestors(snap *store.Snapshot) (users []*modelv1.RootStraggler) {
	ancestors := snap.Cluster().GetRoot().GetAncestors()
	for u := range snap.Users() {
		if c := u.GetCurrent(); c.GetNotAfter() > snap.Now().UnixNano() && store.KeptRoot(ancestors, c.GetIssuer()) != nil {
			users = append(users, &modelv1.RootStraggler{User: u.GetId(), Name: u.GetName(), Reason: "certificate of a previous root"})
		}
	}
	return users
}

// isManager reports whether a node is a manager or a member of the raft group.
func isManager(snap *store.Snapshot, node []byte) bool {
	x, err := id.FromBytes(node)
	return err == nil && (snap.Node(x).GetRole() == modelv1.Role_ROLE_MANAGER || snap.MemberByNode(x) != nil)
}

// hasKeyHolder reports whether a compromised manager is recorded as a holder of data keys that
// are not yet marked for replacement.
func hasKeyHolder(c *modelv1.Cluster) bool {
	return slices.ContainsFunc(c.GetKeyHolders(), func(h *modelv1.KeyHolder) bool { return FindNode(c.GetCondemnation(), h.GetNode()) != nil })
}

// dataKeyReplaced reports whether all new entries are encrypted with a data key that the
// compromised managers do not have. Settled means that no entry with an older key is in
// flight.
func dataKeyReplaced(c *modelv1.Cluster) bool {
	d := c.GetDataKey()
	return store.ActiveKey(c) > max(c.GetCondemnation().GetDataKey(), d.GetStale()) && d.GetOffered() == 0 && d.GetSettled() && !hasKeyHolder(c)
}

// knowsSigner reports whether the compromised managers have the key of the signing root.
func knowsSigner(c *modelv1.Cluster) bool {
	d := store.Signer(c.GetRoot())
	return knowsRoot(c.GetCondemnation(), d[:])
}

// rootKeyExternal reports whether the cluster has neither the key of the current root nor that
// of the next one. Then the compromised managers have none either.
func rootKeyExternal(r *modelv1.RootCA) bool {
	return len(r.GetKey()) == 0 && len(r.GetRotation().GetTo().GetKey()) == 0
}

// rootDigests returns the digests of all trusted roots, and of the roots of a current rotation.
func rootDigests(r *modelv1.RootCA) (out [][]byte) {
	ders := slices.Concat(r.GetCertificates(), r.GetRotation().GetDropped(), [][]byte{r.GetRotation().GetFrom().GetCertificate(), r.GetRotation().GetTo().GetCertificate()})
	for _, der := range ders {
		d := ca.RootDigest(der)
		if len(der) > 0 && !slices.ContainsFunc(out, func(o []byte) bool { return bytes.Equal(o, d[:]) }) {
			out = append(out, d[:])
		}
	}
	return out
}

// validTokens returns at most n join tokens that are still valid, by id.
func validTokens(snap *store.Snapshot, n int) (out []id.ID) {
	for t := range snap.Tokens() {
		if x, err := id.FromBytes(t.GetId()); err == nil && t.GetEnd() == 0 {
			if out = append(out, x); len(out) == n {
				break
			}
		}
	}
	return out
}
