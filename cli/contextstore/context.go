// Package contextstore stores contexts, with which a user can reach a cluster from any machine.
//
// It owns the format of a context file and the directory of these files. A context
// contains the user's certificate and key, the trusted roots and the managers' addresses.
// The package does not use the network: cli/conn connects with a context, and
// cli/contexts implements the commands.
//
// Invariants: a file is written completely or not at all, and only its owner can read it.
// An older list of managers never replaces a newer one. Only the export command prints a
// key.
package contextstore

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/rpc"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Context contains a user's credentials for one cluster and the addresses of its
// managers. It never changes; updates create a new one.
type Context struct {
	// Credential contains the user's certificate and the trusted roots.
	Credential *ca.UserCredential
	// Role is the user's role at the time the certificate was issued. Managers use the
	// current role from the user's record.
	Role modelv1.UserRole
	// Grants are the user's roles in teams. They are only for display, and missing if an older version has written the context.
	Grants []*modelv1.Grant
	// Managers is the newest list of managers, and ListedAt is when the client received
	// it.
	Managers *cav1.ManagerList
	ListedAt time.Time
	// Last is the address of the manager that answered last. It may be empty.
	Last string
	// Login is nil unless "ctl login" has created the context.
	Login *Login
	// ImportedAt is when this copy of the certificate was imported from a file. It is zero after a renewal.
	ImportedAt time.Time

	key *ecdsa.PrivateKey
}

// A Login has what "ctl login" needs to repeat a login.
type Login struct {
	// Address has the root of the swarm at the time of the login.
	Address string `json:"address"`
	// Issuer is the name of the issuer of a person; empty for a job.
	Issuer string `json:"issuer,omitempty"`
	// Provider describes where that issuer has sent the person. The next login accepts no other.
	Provider string `json:"provider,omitempty"`
	// TokenSHA256 is the hash of the token, in hex. A job that logs in again with that token keeps this login.
	TokenSHA256 string `json:"token_sha256,omitempty"`
}

// New creates a context from the certificate that a manager issued for key.
func New(issued *controlv1.IssuedUser, key *ecdsa.PrivateKey, now time.Time) (*Context, error) {
	roots, err := ca.ParseBundle(issued.GetRoots())
	if err != nil {
		return nil, fmt.Errorf("response of the manager: %w", err)
	}
	cred, err := ca.NewUserCredential(issued.GetChain(), key, roots)
	if err != nil {
		return nil, fmt.Errorf("response of the manager: %w", err)
	}
	if !bytes.Equal(cred.Identity.Cluster.Bytes(), issued.GetCluster()) || cred.Identity.Name != issued.GetUser().GetName() {
		return nil, fmt.Errorf("response of the manager: the certificate is of user %s of swarm %s", cred.Identity.Name, cred.Identity.Cluster)
	}
	return &Context{Credential: cred, Role: issued.GetUser().GetRole(), Grants: issued.GetUser().GetGrants(), Managers: issued.GetManagers(), ListedAt: now, key: key}, nil
}

// Name returns the user's name.
func (c *Context) Name() string { return c.Credential.Identity.Name }

// IsJustImported reports whether the context came from a file in the last day. A pipeline imports its file for each job, and loses
// its access if a command renews the certificate. For a short certificate the time is shorter, so that a timer still renews it in time.
func (c *Context) IsJustImported() bool {
	who := c.Credential.Identity
	return time.Since(c.ImportedAt) < min(24*time.Hour, who.NotAfter.Sub(who.NotBefore)/4)
}

// HighestRole returns the role, or the highest role in a team if that is higher.
func (c *Context) HighestRole() modelv1.UserRole {
	if slices.ContainsFunc(c.Grants, func(g *modelv1.Grant) bool { return g.GetRole() == modelv1.UserRole_USER_ROLE_OPERATOR }) {
		return modelv1.UserRole_USER_ROLE_OPERATOR
	}
	return rpc.RoleInTeam(c.Role)
}

// Renewed returns a copy of c with the next certificate of the same user.
func (c *Context) Renewed(issued *controlv1.IssuedUser, key *ecdsa.PrivateKey, now time.Time) (*Context, error) {
	next, err := New(issued, key, now)
	if err != nil {
		return nil, err
	}
	if who := next.Credential.Identity; who.Cluster != c.Credential.Identity.Cluster || who.User != c.Credential.Identity.User {
		return nil, fmt.Errorf("response of the manager: the certificate is of another user, %s", who.Name)
	}
	next.Last, next.Login = c.Last, c.Login
	if !newer(c.Managers, next.Managers, true) {
		next.Managers, next.ListedAt = c.Managers, c.ListedAt
	}
	return next, nil
}

// WithManagers returns a copy of c with the list of managers and the roots from a manager's
// response, if they are newer. address is that manager's address. certain reports that it
// had contact with the quorum. changed reports whether the copy should be stored.
func (c *Context) WithManagers(resp *controlv1.ListManagersResponse, address string, certain bool, now time.Time) (out *Context, changed bool) {
	next := *c
	next.Last = address
	cred := c.withRoots(resp.GetRoots())
	rotated := certain && cred != nil && cred.Roots.Digest() != c.Credential.Roots.Digest() && later(c.Managers, resp.GetManagers())
	if rotated || newer(c.Managers, resp.GetManagers(), certain) {
		next.Managers, next.ListedAt, changed = resp.GetManagers(), now, true
		if certain && cred != nil {
			next.Credential = cred
		}
	}
	return &next, changed || next.Last != c.Last
}

// withRoots returns c's credential with other roots. It returns nil if the roots are invalid.
func (c *Context) withRoots(ders [][]byte) *ca.UserCredential {
	roots, err := ca.ParseBundle(ders)
	if err != nil {
		return nil
	}
	return c.Credential.WithRoots(roots)
}

// newer reports whether list may replace have. It must have a later index of the same
// history. A list of another history is accepted only from a manager in contact with the
// quorum. An empty list is never accepted.
func newer(have, list *cav1.ManagerList, certain bool) bool {
	switch {
	case len(list.GetManagers()) == 0:
		return false
	case len(have.GetManagers()) == 0:
		return true
	case bytes.Equal(have.GetHistory(), list.GetHistory()):
		return later(have, list) && !sameManagers(have, list)
	}
	return certain
}

// later reports whether list has a later index of the same history.
func later(have, list *cav1.ManagerList) bool {
	return bytes.Equal(have.GetHistory(), list.GetHistory()) && len(list.GetManagers()) > 0 && list.GetIndex() > have.GetIndex()
}

// sameManagers reports whether two lists differ only in their index. Then the file need
// not be written.
func sameManagers(a, b *cav1.ManagerList) bool {
	return proto.Equal(&cav1.ManagerList{Managers: a.GetManagers()}, &cav1.ManagerList{Managers: b.GetManagers()})
}

const (
	certificateBlock = "CERTIFICATE"
	keyBlock         = "PRIVATE KEY"
)

// encodeKey encodes a key as PKCS#8 in PEM.
func encodeKey(key *ecdsa.PrivateKey) ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, errors.New("cannot encode the private key")
	}
	return pem.EncodeToMemory(&pem.Block{Type: keyBlock, Bytes: der}), nil
}

// decodeKey decodes the result of encodeKey. Errors never quote the input.
func decodeKey(text []byte) (*ecdsa.PrivateKey, error) {
	block, _ := pem.Decode(text)
	if block == nil || block.Type != keyBlock {
		return nil, errors.New("the key is not a private key in PEM format")
	}
	parsed, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		return nil, errors.New("cannot parse the private key")
	}
	key, ok := parsed.(*ecdsa.PrivateKey)
	if !ok {
		return nil, fmt.Errorf("the key is a %T, want ECDSA", parsed)
	}
	return key, nil
}

func encodeCerts(ders [][]byte) string {
	var b bytes.Buffer
	for _, der := range ders {
		_ = pem.Encode(&b, &pem.Block{Type: certificateBlock, Bytes: der}) // writing to a bytes.Buffer never fails
	}
	return b.String()
}

func decodeCerts(text string) (ders [][]byte, err error) {
	for rest := []byte(text); ; {
		var block *pem.Block
		if block, rest = pem.Decode(rest); block == nil {
			break
		}
		if block.Type != certificateBlock {
			return nil, fmt.Errorf("want a certificate, got a PEM block of type %q", block.Type)
		}
		ders = append(ders, block.Bytes)
	}
	return ders, nil
}
