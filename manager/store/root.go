package store

import (
	"bytes"
	"slices"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Signer returns the digest of the root certificate that signs; zero if there is none.
func Signer(r *modelv1.RootCA) ca.Digest {
	if len(r.GetCertificates()) == 0 {
		return ca.Digest{}
	}
	return ca.RootDigest(r.GetCertificates()[0])
}

// PinnedRoot returns the DER root certificate that new join tokens pin; nil if there is
// none. During a rotation it is the previous root, because tokens with its digest stay
// valid whether the rotation completes or is aborted.
func PinnedRoot(r *modelv1.RootCA) []byte {
	switch {
	case r.GetRotation() != nil:
		return r.GetRotation().GetFrom().GetCertificate()
	case len(r.GetCertificates()) > 0:
		return r.GetCertificates()[0]
	}
	return nil
}

// LoginPin returns the digest in the address for logins. During a rotation it is that of the previous root, which leads to both
// outcomes.
func LoginPin(c *modelv1.Cluster) []byte {
	cluster, _ := id.FromBytes(c.GetId()) // the store has validated it
	pin := ca.LoginPin(cluster, PinnedRoot(c.GetRoot()))
	return pin[:]
}

// DefaultJoinToken returns the default join token for a role. ok is false if the cluster has
// none.
func DefaultJoinToken(c *modelv1.Cluster, role modelv1.Role) (token ca.Token, ok bool) {
	secret, root := c.GetWorkerToken(), PinnedRoot(c.GetRoot())
	if role == modelv1.Role_ROLE_MANAGER {
		secret = c.GetManagerToken()
	}
	if len(secret) == 0 || root == nil {
		return ca.Token{}, false
	}
	return ca.Token{Digest: ca.RootDigest(root), Secret: sealed.NewSecret(secret), FIPS: c.GetFips()}, true
}

// Trusted reports whether r trusts certificates signed by the issuer with this digest.
// Without an issuer it returns true and leaves the decision to the certificate's
// verification.
func Trusted(r *modelv1.RootCA, issuer []byte) bool {
	if len(issuer) == 0 {
		return true
	}
	for _, der := range r.GetCertificates() {
		if d := ca.RootDigest(der); bytes.Equal(d[:], issuer) {
			return true
		}
	}
	return false
}

// UserRoot returns the root with the digest issuer, in DER, if the users keep the certificates that it has signed. That is a
// trusted root, or one that only routine rotations have followed. The latter proves nothing by itself, because its key can
// have leaked: the caller must compare the certificate with the record of the user.
func UserRoot(r *modelv1.RootCA, issuer []byte) []byte {
	for _, der := range r.GetCertificates() {
		if d := ca.RootDigest(der); bytes.Equal(d[:], issuer) {
			return der
		}
	}
	return KeptRoot(r.GetAncestors(), issuer)
}

// KeptRoot returns the ancestor with the digest issuer, in DER, if its users keep their certificates.
func KeptRoot(ancestors []*modelv1.RootLink, issuer []byte) []byte {
	for _, link := range slices.Backward(ancestors) {
		if d := ca.RootDigest(link.GetCertificate()); link.GetKeepsUsers() && bytes.Equal(d[:], issuer) {
			return link.GetCertificate()
		}
	}
	return nil
}

// AcceptsUserIssuer is Trusted for the recorded certificate of a user.
func AcceptsUserIssuer(r *modelv1.RootCA, issuer []byte) bool {
	return len(issuer) == 0 || UserRoot(r, issuer) != nil
}

// IsLockedOut reports whether a root rotation or a recovery has ended the current certificate of a user.
func IsLockedOut(c *modelv1.Cluster, u *modelv1.User) bool {
	return !AcceptsUserIssuer(c.GetRoot(), u.GetCurrent().GetIssuer())
}

// RootChain returns the roots from the one in the pin of an address to the newest, see [ca.FollowRootChain]. It returns nil for an unknown root.
func RootChain(c *modelv1.Cluster, pin []byte) []*modelv1.RootLink {
	r := c.GetRoot()
	rotation := r.GetRotation()
	chain := append(slices.Clone(r.GetAncestors()), &modelv1.RootLink{Certificate: PinnedRoot(r), Cross: rotation.GetCross()})
	if rotation != nil {
		chain = append(chain, &modelv1.RootLink{Certificate: rotation.GetTo().GetCertificate()})
	}
	for i, link := range chain {
		if d := ca.LoginPin(id.Of(c.GetId()), link.GetCertificate()); bytes.Equal(d[:], pin) {
			return chain[i:]
		}
	}
	return nil
}
