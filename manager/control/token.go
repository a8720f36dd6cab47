package control

import (
	"context"
	"crypto/sha256"
	"net/netip"
	"path"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/keys/rootca"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// These are the defaults and limits of join tokens.
const (
	defaultTokenTTL = time.Hour
	maxTokenTTL     = 366 * 24 * time.Hour
	minTokenTTL     = time.Second
	maxTokenUses    = 1000
	maxTokenNets    = 64
	maxDescription  = 512
	// maxTokens is the maximum number of active tokens. Package identity deletes the
	// ended ones.
	maxTokens = 1000
)

// token returns the join token to which ref refers.
func token(snap *store.Snapshot, ref string) (*modelv1.JoinToken, error) {
	if ref == "" {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "a token must be named")
	}
	var f lookup.Matches[*modelv1.JoinToken]
	for t := range snap.Tokens() {
		f.Add(t, id.Of(t.GetId()), ref)
	}
	return f.Single(snap, "token", ref)
}

// withoutSecretHash returns a copy of t without the hash of its secret.
func withoutSecretHash(t *modelv1.JoinToken) *modelv1.JoinToken {
	t = proto.CloneOf(t)
	t.SecretHash = nil
	return t
}

// ListTokens returns all stored join tokens, by id.
func (s *Server) ListTokens(_ context.Context, msg *controlv1.ListTokensRequest) (*controlv1.ListTokensResponse, error) {
	snap := s.snapshot()
	resp := &controlv1.ListTokensResponse{Now: now(snap)}
	resp.Tokens, resp.NextPage = listPage(msg.GetPage(), snap.Tokens(), func(t *modelv1.JoinToken) (*modelv1.JoinToken, bool) { return withoutSecretHash(t), true })
	return resp, nil
}

// GetToken returns one join token with the nodes that used it.
func (s *Server) GetToken(_ context.Context, msg *controlv1.GetTokenRequest) (*controlv1.GetTokenResponse, error) {
	snap := s.snapshot()
	t, err := token(snap, msg.GetRef())
	if err != nil {
		return nil, err
	}
	return &controlv1.GetTokenResponse{Token: withoutSecretHash(t), Now: now(snap)}, nil
}

// CreateToken creates a join token. The client generates the secret and sends only its
// hash.
func (s *Server) CreateToken(ctx context.Context, msg *controlv1.CreateTokenRequest) (*controlv1.CreateTokenResponse, error) {
	check := func(*store.Snapshot) (id.ID, error) { return id.New(), checkNewToken(msg) }
	a, err := s.change(ctx, msg, check, func(tx *store.Tx, x id.ID) error {
		c, err := cluster(tx.Snapshot)
		if err != nil {
			return err
		}
		if err := refuseTokens(c); err != nil {
			return err
		}
		if err := checkTokenLimit(tx.Snapshot); err != nil {
			return err
		}
		t := newToken(x, c, msg, callerName(ctx), now(tx.Base()))
		if err := rootca.CheckTokenExpiry(c, t, now(tx.Base())); err != nil {
			return err
		}
		return tx.PutToken(t)
	})
	if err != nil {
		return nil, err
	}
	snap := s.snapshot()
	t := snap.Token(a.Object)
	if t == nil {
		return nil, rpc.Errorf(errdefs.ErrNotFound, "token %s was deleted in the meantime", a.Object)
	}
	return &controlv1.CreateTokenResponse{Token: withoutSecretHash(t), Address: s.joinAddress(snap), Fips: snap.Cluster().GetFips()}, nil
}

func checkNewToken(msg *controlv1.CreateTokenRequest) error {
	var f faults.List
	f.Check(len(msg.GetSecretHash()) == sha256.Size, "secret hash of %d bytes: want %d", len(msg.GetSecretHash()), sha256.Size)
	f.Check(msg.GetRole() == manager || msg.GetRole() == worker, "role: want worker or manager")
	ttl := time.Duration(msg.GetTtl())
	f.Check(ttl == 0 || ttl >= minTokenTTL && ttl <= maxTokenTTL, "ttl %v: want %v to %v", ttl, minTokenTTL, maxTokenTTL)
	f.Check(msg.GetUses() <= maxTokenUses, "uses %d: want 1 to %d", msg.GetUses(), maxTokenUses)
	f.Check(len(msg.GetDescription()) <= maxDescription && printable(msg.GetDescription()),
		"description: longer than %d bytes or cannot be printed", maxDescription)
	_, err := path.Match(msg.GetName(), "")
	f.Check(err == nil && len(msg.GetName()) <= maxDescription && printable(msg.GetName()),
		"name %q: want a pattern such as web-* or rack[12]-?", faults.Truncate(msg.GetName()))
	f.Check(len(msg.GetFrom()) <= maxTokenNets, "from: %d networks, at most %d", len(msg.GetFrom()), maxTokenNets)
	for _, n := range msg.GetFrom() {
		p, err := netip.ParsePrefix(n)
		f.Check(err == nil && p == p.Masked() && !p.Addr().Is4In6(), "from %q: want a network such as 10.1.0.0/16", faults.Truncate(n))
	}
	gone := time.Duration(msg.GetGoneAfter())
	f.Check(gone == 0 || gone >= minGoneAfter, "gone after %v: at least %v, or 0 for never", gone, minGoneAfter)
	f.Check(gone == 0 || msg.GetRole() != manager, "gone after: only for workers, because the leader never removes a manager")
	f.Labels("label", msg.GetLabels())
	return f.Err("token")
}

func checkTokenLimit(snap *store.Snapshot) error {
	live := 0
	for t := range snap.Tokens() {
		if t.GetEnd() == 0 {
			live++
		}
	}
	if live < maxTokens {
		return nil
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrResourceExhausted, "the swarm has reached the limit of %d join tokens", live),
		"revoke tokens that are not needed: ctl swarm token revoke TOKEN")
}

func newToken(x id.ID, c *modelv1.Cluster, msg *controlv1.CreateTokenRequest, by string, at int64) *modelv1.JoinToken {
	t := &modelv1.JoinToken{
		Id: x.Bytes(), SecretHash: msg.GetSecretHash(), Role: msg.GetRole(), Description: msg.GetDescription(),
		Uses: max(1, msg.GetUses()), Name: msg.GetName(), From: msg.GetFrom(), Labels: msg.GetLabels(), Approve: msg.GetApprove(),
		CreatedBy: by, History: c.GetHistory(), ExpiresAt: at + int64(defaultTokenTTL), GoneAfter: msg.GetGoneAfter(),
	}
	if msg.GetTtl() != 0 {
		t.ExpiresAt = at + msg.GetTtl()
	}
	if root := store.PinnedRoot(c.GetRoot()); root != nil {
		digest := ca.RootDigest(root)
		t.Root = digest[:]
	}
	return t
}

// RevokeToken ends a join token. Nodes that still wait for approval with this token are
// rejected; accepted nodes stay.
func (s *Server) RevokeToken(ctx context.Context, msg *controlv1.RevokeTokenRequest) (*controlv1.RevokeTokenResponse, error) {
	find := func(snap *store.Snapshot) (id.ID, error) { return idOrError(token(snap, msg.GetRef())) }
	a, err := s.change(ctx, msg, find, func(tx *store.Tx, x id.ID) error {
		return revoke(tx, x, callerName(ctx), "revoked by "+callerName(ctx))
	})
	return &controlv1.RevokeTokenResponse{Id: a.Object.Bytes()}, err
}

func revoke(tx *store.Tx, x id.ID, by, reason string) error {
	old := tx.Token(x)
	if old == nil {
		return lookup.NotFound("token", x.String())
	}
	t := proto.CloneOf(old)
	for _, u := range t.GetUsed() {
		if u.GetVerdict() != modelv1.TokenVerdict_TOKEN_VERDICT_PENDING {
			continue
		}
		u.Verdict, u.DecidedBy = modelv1.TokenVerdict_TOKEN_VERDICT_REJECTED, by
		if err := tx.Delete(store.KindNode, u.GetNode()); err != nil {
			return err
		}
	}
	if t.GetEnd() == 0 {
		t.End, t.EndedAt, t.EndReason = modelv1.TokenEnd_TOKEN_END_REVOKED, now(tx.Base()), reason
	}
	if proto.Equal(old, t) {
		return nil
	}
	return tx.PutToken(t)
}
