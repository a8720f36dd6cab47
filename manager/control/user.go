package control

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/control/teams"
	"github.com/skep-project/skep/manager/keys/rootca"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// UserCA issues the certificates of users. It signs only recorded certificates.
type UserCA interface {
	// PrepareUser returns the record of a new certificate. A request can call it several
	// times; only the last result is committed.
	PrepareUser(ctx context.Context, p ca.UserProfile, key ca.PublicKey, now time.Time) (*modelv1.Certificate, error)
	// SignUser signs the recorded certificate. It returns the chain and the roots to
	// trust.
	SignUser(ctx context.Context, p ca.UserProfile, record *modelv1.Certificate, csr []byte) (chain, roots [][]byte, err error)
}

// maxUsers is the maximum number of users in a swarm. Logins have limits of their own.
const maxUsers = 10_000

// user returns the user to whom ref refers.
func user(snap *store.Snapshot, ref string) (*modelv1.User, error) {
	if ref == "" {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "a user must be named")
	}
	var f lookup.Matches[*modelv1.User]
	for u := range snap.Users() {
		f.Add(u, id.Of(u.GetId()), ref, u.GetName())
	}
	return f.Single(snap, "user", ref)
}

// ListUsers returns all users, by id.
func (s *Server) ListUsers(_ context.Context, msg *controlv1.ListUsersRequest) (*controlv1.ListUsersResponse, error) {
	snap := s.snapshot()
	resp := &controlv1.ListUsersResponse{Now: now(snap), Clock: time.Now().UnixNano()}
	resp.Users, resp.NextPage = listPage(msg.GetPage(), snap.Users(), func(u *modelv1.User) (*modelv1.User, bool) { return u, true })
	for _, u := range resp.GetUsers() {
		if store.IsLockedOut(snap.Cluster(), u) {
			resp.LockedOut = append(resp.LockedOut, u.GetId())
		}
	}
	return resp, nil
}

// GetUser returns one user.
func (s *Server) GetUser(_ context.Context, msg *controlv1.GetUserRequest) (*controlv1.GetUserResponse, error) {
	snap := s.snapshot()
	u, err := user(snap, msg.GetRef())
	if err != nil {
		return nil, err
	}
	return &controlv1.GetUserResponse{User: u, LockedOut: store.IsLockedOut(snap.Cluster(), u)}, nil
}

// ListManagers returns the managers to which clients may connect. Agents get the same
// list.
func (s *Server) ListManagers(ctx context.Context, _ *controlv1.ListManagersRequest) (*controlv1.ListManagersResponse, error) {
	caller, _ := rpc.FromContext(ctx)
	snap := s.snapshot()
	root := snap.Cluster().GetRoot()
	return &controlv1.ListManagersResponse{
		Managers: s.cfg.Managers(snap), Roots: root.GetCertificates(), RotationKeepsCaller: rootca.KeepsUser(root, snap.User(caller.UserIdentity.User)),
	}, nil
}

// CreateUser creates a user and records the first certificate. A request with the same
// name and key gets the same certificate.
func (s *Server) CreateUser(ctx context.Context, msg *controlv1.CreateUserRequest) (*controlv1.CreateUserResponse, error) {
	key, err := checkNewUser(msg)
	if err != nil {
		return nil, err
	}
	newID := func(*store.Snapshot) (id.ID, error) { return id.New(), nil }
	a, err := s.change(ctx, msg, newID, func(tx *store.Tx, x id.ID) error {
		if owner, held := tx.Holder(store.ClaimUserName, msg.GetName()); held {
			// The client lost the first answer and sent a new request.
			return sameUser(tx.User(owner), msg, key)
		}
		return s.createUser(ctx, tx, x, msg, key, callerName(ctx))
	})
	if err != nil {
		return nil, err
	}
	x := a.Object
	if owner, held := s.snapshot().Holder(store.ClaimUserName, msg.GetName()); held {
		x = owner
	}
	issued, err := s.signIssued(ctx, x, key, msg.GetCsr())
	return &controlv1.CreateUserResponse{Issued: issued}, err
}

func checkNewUser(msg *controlv1.CreateUserRequest) (ca.PublicKey, error) {
	var f faults.List
	f.AddError("name", ca.CheckUserName(msg.GetName()))
	teams.ValidateRole(&f, msg.GetRole(), msg.GetGrants())
	teams.ValidateSecrets(&f, msg.GetRole(), msg.GetSecrets())
	validateLifetime(&f, msg.GetTtl())
	key, err := ca.ParseCSR(msg.GetCsr())
	f.AddError("key", err)
	return key, f.Err("user " + msg.GetName())
}

// validateLifetime validates the lifetime of certificates in nanoseconds; zero means the default.
func validateLifetime(f *faults.List, ttl int64) {
	d := time.Duration(ttl)
	f.Check(d == 0 || d >= ca.MinLifetime && d <= ca.MaxUserLifetime, "ttl %v: want %v to %v", d, ca.MinLifetime, ca.MaxUserLifetime)
}

// sameUser returns nil if u has the role and the key of the request, otherwise
// ErrAlreadyExists.
func sameUser(u *modelv1.User, msg *controlv1.CreateUserRequest, key ca.PublicKey) error {
	sameGrants := slices.EqualFunc(u.GetGrants(), msg.GetGrants(), func(a, b *modelv1.Grant) bool { return proto.Equal(a, b) })
	sameRights := u.GetRole() == msg.GetRole() && sameGrants && slices.Equal(u.GetSecrets(), teams.SortedSecrets(msg.GetSecrets()))
	if sameRights && bytes.Equal(u.GetCurrent().GetKeySha256(), key.SHA256[:]) {
		return nil
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrAlreadyExists, "user %s already exists", msg.GetName()),
		fmt.Sprintf("choose another name, or issue a new certificate for this user: ctl user renew %s -o FILE", msg.GetName()))
}

func (s *Server) createUser(ctx context.Context, tx *store.Tx, x id.ID, msg *controlv1.CreateUserRequest, key ca.PublicKey, by string) error {
	if tx.CountUsers()-tx.CountLogins() >= maxUsers {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrResourceExhausted, "the swarm has reached the limit of %d users", maxUsers),
			"remove users that are not needed: ctl user rm USER")
	}
	if err := teams.Hold(tx, msg.GetGrants()); err != nil {
		return err
	}
	u := &modelv1.User{
		Id: x.Bytes(), Name: msg.GetName(), Role: msg.GetRole(), Grants: msg.GetGrants(), Secrets: teams.SortedSecrets(msg.GetSecrets()),
		Ttl: msg.GetTtl(), CreatedBy: by,
	}
	if u.GetTtl() == 0 {
		u.Ttl = int64(ca.UserLifetime)
	}
	if err := s.recordCertificate(ctx, tx, u, key); err != nil {
		return err
	}
	if err := tx.PutUser(u); err != nil {
		return err
	}
	return tx.Claim(store.ClaimUserName, u.GetName(), x)
}

// recordCertificate records a certificate for key as the current one of u.
func (s *Server) recordCertificate(ctx context.Context, tx *store.Tx, u *modelv1.User, key ca.PublicKey) error {
	p, err := profile(tx.Snapshot, u)
	if err != nil {
		return err
	}
	clock := time.Now() // peers check the certificate against their clocks, not against log time
	p.Generation, p.Lifetime = u.GetCurrent().GetGeneration()+1, lifetime(tx.Snapshot, u, clock)
	if p.Lifetime < ca.MinLifetime && u.GetLogin() != nil {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "the login %s ends in less than a minute", u.GetName()), "start a new one: ctl login")
	}
	next, err := s.cfg.Users.PrepareUser(ctx, p, key, clock)
	if err != nil {
		return err
	}
	if u.Previous = u.GetCurrent(); u.Previous != nil {
		u.Previous.SupersededAt = now(tx.Base())
	}
	u.Current = next
	return nil
}

// lifetime returns that of the next certificate of u. The certificates of a login end with it, unless an external CA chooses
// their lifetime: then only the record ends the login.
func lifetime(snap *store.Snapshot, u *modelv1.User, now time.Time) time.Duration {
	switch ttl := time.Duration(u.GetTtl()); {
	case u.GetLogin() != nil && len(snap.Cluster().GetRoot().GetExternal()) > 0:
		return max(ttl, ca.UserLifetime)
	case u.GetLogin().GetEndsAt() != 0:
		return time.Unix(0, u.GetLogin().GetEndsAt()).Sub(now)
	default:
		return ttl
	}
}

// profile returns the identity for a certificate of u.
func profile(snap *store.Snapshot, u *modelv1.User) (ca.UserProfile, error) {
	c, err := cluster(snap)
	if err != nil {
		return ca.UserProfile{}, err
	}
	return ca.UserProfile{Cluster: id.Of(c.GetId()), User: id.Of(u.GetId()), Name: u.GetName()}, nil
}

// signIssued signs the recorded certificate for key and returns it.
func (s *Server) signIssued(ctx context.Context, x id.ID, key ca.PublicKey, csr []byte) (*controlv1.IssuedUser, error) {
	snap := s.snapshot()
	u := snap.User(x)
	switch {
	case u == nil:
		return nil, rpc.Errorf(errdefs.ErrNotFound, "user %s was removed in the meantime", x)
	case !bytes.Equal(u.GetCurrent().GetKeySha256(), key.SHA256[:]):
		return nil, rpc.Errorf(errdefs.ErrAborted, "user %s got another certificate in the meantime", u.GetName())
	}
	p, err := profile(snap, u)
	if err != nil {
		return nil, err
	}
	chain, roots, err := s.cfg.Users.SignUser(ctx, p, u.GetCurrent(), csr)
	if err != nil {
		return nil, err
	}
	return &controlv1.IssuedUser{Cluster: p.Cluster.Bytes(), User: u, Chain: chain, Roots: roots, Managers: s.cfg.Managers(snap)}, nil
}

// ReissueUser replaces the certificate of a user. The old one stops working at once,
// because it may have been lost or stolen.
func (s *Server) ReissueUser(ctx context.Context, msg *controlv1.ReissueUserRequest) (*controlv1.ReissueUserResponse, error) {
	var f faults.List
	validateLifetime(&f, msg.GetTtl())
	key, err := ca.ParseCSR(msg.GetCsr())
	f.AddError("key", err)
	if err := f.Err("user " + msg.GetRef()); err != nil {
		return nil, err
	}
	find := func(snap *store.Snapshot) (id.ID, error) {
		u, err := user(snap, msg.GetRef())
		if u.GetLogin() != nil {
			err = rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "user %s has logged in, and gets no certificate from an admin", u.GetName()), "the user can log in again: ctl login")
		}
		return idOrError(u, err)
	}
	a, err := s.change(ctx, msg, find, func(tx *store.Tx, x id.ID) error {
		return s.editUser(ctx, tx, x, key, func(u *modelv1.User) error {
			if msg.GetTtl() != 0 {
				u.Ttl = msg.GetTtl()
			}
			err := s.recordCertificate(ctx, tx, u, key)
			u.Previous = nil
			return err
		})
	})
	if err == nil {
		err = s.revokeDeployments(ctx, a.Object)
	}
	if err != nil {
		return nil, err
	}
	issued, err := s.signIssued(ctx, a.Object, key, msg.GetCsr())
	return &controlv1.ReissueUserResponse{Issued: issued}, err
}

// editUser applies change to a copy of the user. If the user already has a certificate
// for key, it changes nothing, so a retry gets the same certificate.
func (s *Server) editUser(ctx context.Context, tx *store.Tx, x id.ID, key ca.PublicKey, change func(*modelv1.User) error) error {
	old := tx.User(x)
	if old == nil {
		return lookup.NotFound("user", x.String())
	}
	u := proto.CloneOf(old)
	if bytes.Equal(old.GetCurrent().GetKeySha256(), key.SHA256[:]) {
		if !issuedByPreviousRoot(tx.Snapshot, old.GetCurrent()) {
			return nil
		}
		// An old root issued this certificate and cannot sign it now, so recordCertificate replaces
		// it.
		if err := s.recordCertificate(ctx, tx, u, key); err != nil {
			return err
		}
		u.Previous = old.GetPrevious()
		return tx.PutUser(u)
	}
	if err := change(u); err != nil {
		return err
	}
	return tx.PutUser(u)
}

// issuedByPreviousRoot reports whether the issuer of a certificate has been replaced by another
// root.
func issuedByPreviousRoot(snap *store.Snapshot, c *modelv1.Certificate) bool {
	signer := store.Signer(snap.Cluster().GetRoot())
	return len(c.GetIssuer()) > 0 && !bytes.Equal(c.GetIssuer(), signer[:])
}

// RenewUser issues the next certificate of the caller. The current one opens new
// connections for another minute, so the caller can retry after a lost answer.
func (s *Server) RenewUser(ctx context.Context, msg *controlv1.RenewUserRequest) (*controlv1.RenewUserResponse, error) {
	caller, _ := rpc.FromContext(ctx)
	if caller.UserIdentity.IsZero() {
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "a caller on the local socket has no certificate to renew"),
			"name the user: ctl user renew USER -o FILE")
	}
	key, err := ca.ParseCSR(msg.GetCsr())
	if err != nil {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "%v", err)
	}
	ownID := func(*store.Snapshot) (id.ID, error) { return caller.UserIdentity.User, nil }
	a, err := s.change(ctx, msg, ownID, func(tx *store.Tx, x id.ID) error {
		return s.editUser(ctx, tx, x, key, func(u *modelv1.User) error {
			if err := checkRenewal(tx, u, caller.UserIdentity); err != nil {
				return err
			}
			return s.recordCertificate(ctx, tx, u, key)
		})
	})
	if err != nil {
		return nil, err
	}
	issued, err := s.signIssued(ctx, a.Object, key, msg.GetCsr())
	return &controlv1.RenewUserResponse{Issued: issued}, err
}

// fetchRate, per second, and fetchBurst limit FetchUserCertificate for all callers together, because anyone can make the leader
// check a signature with it. Further calls are refused.
const fetchRate, fetchBurst = 10, 100

// FetchUserCertificate returns the current certificate of a user to the holder of its key, who needs no other certificate. It
// changes nothing, so it refuses under an external CA, where each signature extends the certificate.
// All refusals of a well-formed request are equal, so that a caller without the key learns nothing about users.
func (s *Server) FetchUserCertificate(ctx context.Context, msg *controlv1.FetchUserCertificateRequest) (*controlv1.FetchUserCertificateResponse, error) {
	if !s.fetches.Allow() {
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrResourceExhausted, "fetch a user's certificate: too many requests"), "try again in a few seconds")
	}
	x, idErr := id.FromBytes(msg.GetUser())
	key, keyErr := ca.ParseCSR(msg.GetCsr())
	if err := cmp.Or(idErr, keyErr); err != nil {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "fetch a user's certificate: %v", err)
	}
	snap := s.snapshot()
	current := snap.User(x).GetCurrent()
	if !bytes.Equal(current.GetKeySha256(), key.SHA256[:]) ||
		time.Now().UnixNano() > current.GetNotAfter() || issuedByPreviousRoot(snap, current) || len(snap.Cluster().GetRoot().GetExternal()) > 0 {
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrUnauthenticated, "fetch a user's certificate: the swarm has no valid certificate for this user and key"),
			"ask an admin for a new one: ctl user renew USER -o FILE")
	}
	issued, err := s.signIssued(ctx, x, key, msg.GetCsr())
	return &controlv1.FetchUserCertificateResponse{Issued: issued}, err
}

// checkRenewal returns an error if the caller's certificate was already renewed or is too
// new. This also limits how often a user without other permissions can write to the log.
func checkRenewal(tx *store.Tx, u *modelv1.User, who ca.UserIdentity) error {
	current := u.GetCurrent()
	if !bytes.Equal(current.GetKeySha256(), who.KeySHA256[:]) {
		if who.IsLogin() {
			return rpc.RefuseEndedLogin(who)
		}
		return rpc.Refuse(rpc.Errorf(errdefs.ErrUnauthenticated, "certificate of user %s, generation %d: replaced by a newer one", who.Name, who.Generation),
			fmt.Sprintf("ask an admin for a new one: ctl user renew %s -o FILE", who.Name))
	}
	issued := time.Unix(0, current.GetIssuedAt())
	at := issued.Add(ca.RenewPause(issued, time.Unix(0, current.GetNotAfter())))
	if t := time.Now(); t.Before(at) && !issuedByPreviousRoot(tx.Snapshot, current) {
		return rpc.RefuseEarlyRenewal(who.Name, t.Sub(issued), at)
	}
	return nil
}

// RemoveUser deletes a user. Every manager in contact with the quorum then refuses the
// user's certificates and ends the user's streams.
func (s *Server) RemoveUser(ctx context.Context, msg *controlv1.RemoveUserRequest) (*controlv1.RemoveUserResponse, error) {
	find := func(snap *store.Snapshot) (id.ID, error) { return idOrError(user(snap, msg.GetRef())) }
	a, err := s.change(ctx, msg, find, func(tx *store.Tx, x id.ID) error { return tx.Delete(store.KindUser, x.Bytes()) })
	if err == nil {
		err = s.revokeDeployments(ctx, a.Object) // the state cannot tell the removal of a login from its end
	}
	return &controlv1.RemoveUserResponse{Id: a.Object.Bytes()}, err
}
