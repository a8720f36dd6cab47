package ca

import (
	"bytes"
	"crypto"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// MaxAncestors limits the former roots from which a login address or a context still works. A further rotation drops the oldest.
	MaxAncestors = 100
	// loginDigits is the number of digits of a user's id that end the name of a login.
	loginDigits = 8
)

// LoginName returns the name of the login with an id. It begins with label, in which it replaces what a name cannot have.
func LoginName(label string, user id.ID) string {
	label = strings.Map(func(r rune) rune {
		if CheckUserName("_"+string(r)) != nil {
			return '_'
		}
		return r
	}, label)
	label = strings.TrimLeft(label[:min(len(label), maxUserName-1-loginDigits)], ".-")
	if label == "" {
		label = "login"
	}
	return label + loginSuffix(user)
}

func loginSuffix(user id.ID) string { return "." + user.String()[:loginDigits] }

// IsLogin reports whether the name is a result of LoginName. An admin chooses the name of another user before its id exists.
// The answer only selects messages: permissions are in the record of the user.
func (u UserIdentity) IsLogin() bool {
	return !u.IsZero() && strings.HasSuffix(u.Name, loginSuffix(u.User))
}

// JobAudience returns the audience of the tokens with which jobs log in to a cluster.
func JobAudience(cluster id.ID) string { return "skep:" + cluster.String() }

// BoundJobAudience returns the audience of a job's token that works only with one key.
func BoundJobAudience(cluster id.ID, key Digest) string {
	return JobAudience(cluster) + ":" + LoginNonce(cluster, key)
}

// LoginNonce returns the nonce of a person's token that works only in one cluster and with one key.
func LoginNonce(cluster id.ID, key Digest) string {
	sum := sha256.Sum256(slices.Concat([]byte("skep login v1\x00"), cluster[:], key[:]))
	return base64.RawURLEncoding.EncodeToString(sum[:])
}

// LoginPin returns the digest in an address for logins. It covers the cluster, because several can have the same root.
func LoginPin(cluster id.ID, root []byte) Digest {
	return sha256.Sum256(slices.Concat([]byte("skep login address v1\x00"), cluster[:], root))
}

// FormatLoginAddress returns the address that "ctl login" takes: ROOT@HOST:PORT,HOST:PORT. pin is a result of LoginPin.
func FormatLoginAddress(pin []byte, managers []string) string {
	digest, _ := DigestFromBytes(pin) // the managers send a digest
	return DigestText(digest) + "@" + strings.Join(managers, ",")
}

// FollowRootChain returns the newest roots of a chain that begins with the root in pin. It returns an error unless each root has
// certified the key of the next one. Unlike a handshake, it ignores the path lengths and the lifetimes of former roots.
func FollowRootChain(pin Digest, cluster id.ID, chain []*modelv1.RootLink) (*Bundle, error) {
	switch {
	case len(chain) == 0 || LoginPin(cluster, chain[0].GetCertificate()) != pin:
		return nil, errors.New("it does not know the root in the address")
	case len(chain) > MaxAncestors+2: // a rotation in progress has two roots
		return nil, fmt.Errorf("it has sent a chain of %d roots", len(chain))
	}
	var roots [][]byte
	for i, link := range chain {
		if i > 0 && !leadsTo(chain[i-1], link.GetCertificate()) {
			return nil, fmt.Errorf("root %d of its chain is not certified by the one before", i+1)
		}
		roots = append(roots, link.GetCertificate())
	}
	return ParseBundle(roots[max(0, len(roots)-2):])
}

// leadsTo reports whether the root of a link has certified the key of the root next.
func leadsTo(link *modelv1.RootLink, next []byte) bool {
	from, fromErr := x509.ParseCertificate(link.GetCertificate())
	cross, crossErr := x509.ParseCertificate(link.GetCross())
	to, toErr := x509.ParseCertificate(next)
	// The certificate of a node or a user is signed by the root too, but is not a CA certificate.
	return errors.Join(fromErr, crossErr, toErr) == nil && cross.BasicConstraintsValid && cross.IsCA &&
		cross.CheckSignatureFrom(from) == nil && bytes.Equal(cross.RawSubjectPublicKeyInfo, to.RawSubjectPublicKeyInfo)
}

// PublicKeyDigest returns the digest by which the managers know the public key of key.
func PublicKeyDigest(key crypto.Signer) (Digest, error) {
	spki, err := x509.MarshalPKIXPublicKey(key.Public())
	return sha256.Sum256(spki), err
}
