package security

import (
	"context"
	"crypto/ecdsa"
	"crypto/sha256"
	"crypto/tls"
	"net"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/client"
	"github.com/skep-project/skep/ca/issue"
	"github.com/skep-project/skep/cli/contextstore"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// An attacker connects with a certificate and its key, or with none.
type attacker struct {
	chain [][]byte
	key   *ecdsa.PrivateKey
	// from is the loopback address that the attacker dials from.
	from string
}

// anonymous returns an attacker without a certificate.
func anonymous(from string) attacker { return attacker{from: from} }

// tls returns the client configuration. It accepts every server certificate.
func (a attacker) tls() *tls.Config {
	c := &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2"}}
	if a.chain != nil {
		c.Certificates = []tls.Certificate{{Certificate: a.chain, PrivateKey: a.key}}
	}
	return c
}

func (a attacker) dial(ctx context.Context, address string) (net.Conn, error) {
	var d net.Dialer
	if a.from != "" {
		d.LocalAddr = &net.TCPAddr{IP: net.ParseIP(a.from)}
	}
	return d.DialContext(ctx, "tcp", address)
}

// conn connects to a manager.
func (a attacker) conn(t *testing.T, m *host) *grpc.ClientConn {
	t.Helper()
	cc, err := rpc.Dial(m.addr, a.tls(), rpc.WithDialer(a.dial)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cc.Close() })
	return cc
}

// newWorker joins a node with a valid token and returns its key. No daemon runs for that
// node.
func (s *swarm) newWorker(t *testing.T) (attacker, *client.Result) {
	t.Helper()
	text, _ := s.token(t, &controlv1.CreateTokenRequest{})
	return joinWithoutDaemon(t, text, s.managers[0].addr, "127.0.0.77")
}

// joinWithoutDaemon joins a node with a token at a manager's address, and returns its key.
func joinWithoutDaemon(t *testing.T, text, manager, from string) (attacker, *client.Result) {
	t.Helper()
	token, err := ca.ParseToken(text)
	if err != nil {
		t.Fatal(err)
	}
	key := newKey(t)
	got, err := client.Enroll(within(t, soon), client.Join{Token: token, Remotes: []string{manager}, Key: key, Hostname: "thief", Dial: attacker{from: from}.dial})
	if err != nil {
		t.Fatal(err)
	}
	return attacker{chain: got.Credential.Chain, key: key, from: from}, got
}

// token creates a join token as ctl does, for workers unless req names another role.
func (s *swarm) token(t *testing.T, req *controlv1.CreateTokenRequest) (text string, made *modelv1.JoinToken) {
	t.Helper()
	secret := ca.NewTokenSecret()
	hash := sha256.Sum256(secret.Reveal())
	req.RequestId, req.SecretHash = requestID(), hash[:]
	if req.GetRole() == 0 {
		req.Role = asWorker
	}
	resp, err := s.managers[0].control().CreateToken(within(t, soon), req)
	if err != nil {
		t.Fatal(err)
	}
	digest, err := ca.DigestFromBytes(resp.GetToken().GetRoot())
	if err != nil {
		t.Fatal(err)
	}
	return ca.Token{Digest: digest, Secret: secret}.Reveal(), resp.GetToken()
}

// user creates a user and returns the key and the contents of the context.
func (s *swarm) user(t *testing.T, name string, role modelv1.UserRole, grants ...*modelv1.Grant) (attacker, *contextstore.Context) {
	t.Helper()
	key := newKey(t)
	req := &controlv1.CreateUserRequest{RequestId: requestID(), Name: name, Role: role, Grants: grants, Csr: csrOf(t, key)}
	if role == modelv1.UserRole_USER_ROLE_SUPPLIER {
		req.Secrets = []string{"supplied"}
	}
	resp, err := s.managers[0].control().CreateUser(within(t, soon), req)
	if err != nil {
		t.Fatal(err)
	}
	who, err := contextstore.New(resp.GetIssued(), key, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	return attacker{chain: who.Credential.Chain, key: key, from: "127.0.0.78"}, who
}

// forge signs a certificate with the root's key. The managers have no record of it.
func (a authority) forge(t *testing.T, p ca.Profile) attacker {
	t.Helper()
	if p.Lifetime == 0 {
		p.Lifetime = ca.WorkerLifetime
	}
	return a.sign(t, func(i *issue.Issuer, pub ca.PublicKey, csr []byte) ([][]byte, error) {
		record, err := i.Prepare(p, pub, time.Now())
		if err != nil {
			return nil, err
		}
		return i.Sign(p.Cluster, p.Node, record, csr)
	})
}

// forgeUser is forge for a leaf of a user.
func (a authority) forgeUser(t *testing.T, p ca.UserProfile) attacker {
	t.Helper()
	p.Lifetime = ca.MinLifetime
	return a.sign(t, func(i *issue.Issuer, pub ca.PublicKey, csr []byte) ([][]byte, error) {
		record, err := i.PrepareUser(p, pub, time.Now())
		if err != nil {
			return nil, err
		}
		return i.SignUser(p, record, csr)
	})
}

// sign lets issueLeaf sign a leaf for a new key, and returns an attacker with both.
func (a authority) sign(t *testing.T, issueLeaf func(i *issue.Issuer, pub ca.PublicKey, csr []byte) ([][]byte, error)) attacker {
	t.Helper()
	issuer, err := issue.New([][]byte{a.der}, a.key)
	if err != nil {
		t.Fatal(err)
	}
	key := newKey(t)
	csr := csrOf(t, key)
	pub, err := ca.ParseCSR(csr)
	if err != nil {
		t.Fatal(err)
	}
	chain, err := issueLeaf(issuer, pub, csr)
	if err != nil {
		t.Fatal(err)
	}
	return attacker{chain: chain, key: key, from: "127.0.0.66"}
}

// nodeID returns the id of a host's node.
func (h *host) nodeID(t *testing.T) id.ID {
	t.Helper()
	resp, err := h.swarm.managers[0].control().GetNode(within(t, soon), &controlv1.GetNodeRequest{Ref: h.name})
	if err != nil {
		t.Fatal(err)
	}
	x, err := id.FromBytes(resp.GetNode().GetNode().GetId())
	if err != nil {
		t.Fatal(err)
	}
	return x
}
