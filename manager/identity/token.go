package identity

import (
	"bytes"
	"errors"
	"fmt"
	"net/netip"
	"path"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca/authority"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// validToken returns the token that e presents, or an error if the token does not admit e. A
// default token has no id.
func validToken(tx *store.Tx, e authority.EnrollRequest) (*modelv1.JoinToken, error) {
	if e.Role != 0 {
		return &modelv1.JoinToken{Role: e.Role}, nil
	}
	t, err := findToken(tx, e.PresentedToken)
	if err != nil {
		return nil, err
	}
	if err := checkPreviousUse(t, e.Key.SHA256[:]); err != nil {
		return nil, authority.RefuseToken(err)
	}
	j := joiner{hostname: e.Hostname, address: e.Address, now: tx.Base().Now()}
	if err := j.checkToken(t, tx.Cluster().GetHistory()); err != nil {
		return nil, authority.RefuseToken(err)
	}
	return t, nil
}

// findUser returns the presented token. It searches by the hash of the secret, so the time
// that it takes reveals nothing about a secret.
func findToken(tx *store.Tx, i authority.PresentedToken) (*modelv1.JoinToken, error) {
	t := tx.TokenByHash(i.Hash)
	// Pinned means that the token pins a root of this cluster, even if the cluster has
	// another one now.
	if t == nil || !i.Pinned && !bytes.Equal(t.GetRoot(), i.Pin[:]) {
		return nil, authority.UnknownToken(i.Pinned)
	}
	return t, nil
}

// checkPreviousUse returns an error if the key has already used t, because its node was
// rejected, not accepted in time, or removed.
func checkPreviousUse(t *modelv1.JoinToken, key []byte) error {
	for _, u := range t.GetUsed() {
		if !bytes.Equal(u.GetKey(), key) {
			continue
		}
		switch u.GetVerdict() {
		case modelv1.TokenVerdict_TOKEN_VERDICT_REJECTED:
			return errors.New("an operator rejected this node")
		case modelv1.TokenVerdict_TOKEN_VERDICT_LAPSED:
			return fmt.Errorf("this node was not approved within %v", PendingFor)
		}
		return errors.New("the node that joined with this key was removed")
	}
	return nil
}

// A joiner is a machine that presents a token.
type joiner struct {
	hostname string
	// address is the host from which the request comes.
	address string
	now     time.Time
}

// checkToken returns nil if t admits j to a cluster with this history, else the reason why
// not.
func (j joiner) checkToken(t *modelv1.JoinToken, history []byte) error {
	expires := time.Unix(0, t.GetExpiresAt())
	switch {
	case t.GetEnd() == modelv1.TokenEnd_TOKEN_END_REVOKED:
		return errors.New("it was revoked")
	case len(t.GetUsed()) >= int(t.GetUses()):
		return fmt.Errorf("it has reached its maximum number of uses (%d)", t.GetUses())
	case t.GetEnd() != 0 || !j.now.Before(expires):
		return fmt.Errorf("it expired at %s", expires.UTC().Format(time.RFC3339))
	case !bytes.Equal(t.GetHistory(), history):
		return errors.New("the swarm was restored or re-created after the token was created, so its number of uses is unknown")
	}
	if ok, err := path.Match(t.GetName(), j.hostname); t.GetName() != "" && (!ok || err != nil) {
		return fmt.Errorf("it is for hosts named %q, and this host is named %q", t.GetName(), j.hostname)
	}
	if !inNetworks(j.address, t.GetFrom()) {
		return fmt.Errorf("it is for hosts in %s, and this request comes from %s", strings.Join(t.GetFrom(), ", "), j.address)
	}
	return nil
}

// inNetworks reports whether an address is in one of the networks. It returns true if
// there are no networks, and false for an invalid address.
func inNetworks(address string, networks []string) bool {
	if len(networks) == 0 {
		return true
	}
	a, err := netip.ParseAddr(address)
	if err != nil {
		return false
	}
	for _, n := range networks {
		if p, err := netip.ParsePrefix(n); err == nil && p.Contains(a.Unmap().WithZone("")) {
			return true
		}
	}
	return false
}

// useOf returns the entry that a token stores about a node that used it.
func useOf(n *modelv1.Node, e authority.EnrollRequest, at time.Time) *modelv1.TokenUse {
	u := &modelv1.TokenUse{Node: n.GetId(), Hostname: e.Hostname, From: e.Address, At: at.UnixNano(), Key: e.Key.SHA256[:]}
	if n.GetMembership() == pending {
		u.Verdict = modelv1.TokenVerdict_TOKEN_VERDICT_PENDING
	}
	return u
}

// recordUse records one use of t. Of two concurrent uses one conflicts and is retried.
func recordUse(tx *store.Tx, t *modelv1.JoinToken, u *modelv1.TokenUse) error {
	t = proto.CloneOf(t)
	t.Used = append(t.Used, u)
	if len(t.GetUsed()) == int(t.GetUses()) {
		t.End, t.EndedAt = modelv1.TokenEnd_TOKEN_END_USED_UP, u.GetAt()
	}
	return tx.PutToken(t)
}

// checkRejoinToken returns nil if the token in r admits a node whose certificate the record does not
// accept. That gives no new right, because the same token could admit the caller as a new
// node.
func checkRejoinToken(tx *store.Tx, n *modelv1.Node, r authority.Renewal) error {
	if r.Token.Role != 0 {
		return nil
	}
	t, err := findToken(tx, *r.Token)
	if err != nil {
		return err
	}
	if t.GetApprove() {
		return authority.RefuseToken(errors.New("a node that rejoins cannot wait for approval: use a token that requires none"))
	}
	j := joiner{hostname: n.GetDescription().GetHostname(), address: r.Address, now: tx.Base().Now()}
	if err := j.checkToken(t, tx.Cluster().GetHistory()); err != nil {
		return authority.RefuseToken(err)
	}
	return recordUse(tx, t, &modelv1.TokenUse{
		Node: n.GetId(), Hostname: j.hostname, From: r.Address, At: j.now.UnixNano(), Key: r.Key.SHA256[:],
	})
}
