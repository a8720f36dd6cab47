package logins

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/keys/compromise"
	"github.com/skep-project/skep/manager/login"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A login beyond one of these limits is refused. They keep one person or pipeline from using up the logins of the swarm. A job is counted by its rules,
// because it can choose a part of its subject.
const (
	maxLogins             = 20_000
	maxLoginsPerPerson    = 100
	maxLoginsPerRuleOfJob = 1000
	// maxMarksPerRule counts the used tokens that have not expired.
	maxMarksPerRule = 10_000
)

// GetLogin returns the issuers for people, without their rules.
func (s *Server) GetLogin(context.Context, *controlv1.GetLoginRequest) (*controlv1.GetLoginResponse, error) {
	snap := s.cfg.DB.Snapshot()
	if err := checkLoginsOpen(snap); err != nil {
		return nil, err
	}
	resp := &controlv1.GetLoginResponse{Cluster: snap.Cluster().GetId(), Address: s.address(snap)}
	for _, i := range issuersByName(snap) {
		if spec := i.GetSpec(); !login.IsForJobs(spec) {
			resp.Issuers = append(resp.Issuers, &modelv1.IssuerSpec{
				Name: spec.GetName(), Url: spec.GetUrl(), ClientId: spec.GetClientId(), ClientSecret: spec.GetClientSecret(),
				Redirect: spec.GetRedirect(), Scopes: spec.GetScopes(), Trust: spec.GetTrust(), Device: spec.GetDevice(),
			})
		}
	}
	return resp, nil
}

// checkLoginsOpen returns an error while a compromised manager has the key of the root.
func checkLoginsOpen(snap *store.Snapshot) error {
	if snap.Cluster().GetCondemnation() == nil {
		return nil
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "login: the swarm is replacing its keys, and accepts no login until that is done"),
		fmt.Sprintf("that usually takes less than %.0f minutes; then ask an admin for the new address", compromise.Deadline.Minutes()))
}

// Login creates the user for a token.
func (s *Server) Login(ctx context.Context, msg *controlv1.LoginRequest) (*controlv1.LoginResponse, error) {
	caller, _ := rpc.FromContext(ctx)
	if !s.perAddress.Allow(rpc.BucketOf(rpc.HostOf(caller.Address))) || !s.total.Allow() {
		return nil, errBusy("too many requests")
	}
	key, err := ca.ParseCSR(msg.GetCsr())
	if err != nil {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "login: %v", err)
	}
	who, err := s.verify(ctx, msg.GetToken(), key.SHA256)
	if err != nil {
		return nil, err
	}
	// The id makes a retry find its user, also under another leader.
	sum := sha256.Sum256(slices.Concat(who.Digest[:], key.SHA256[:]))
	x := id.Of(sum[:id.Size])
	ctx = rpc.WithCaller(ctx, rpc.Caller{ // for the audit trail
		Kind: rpc.User, User: ca.LoginName(who.Label(), x), UserIdentity: ca.UserIdentity{User: x}, Address: caller.Address, ForwardedBy: caller.ForwardedBy, Method: caller.Method,
	})
	if _, err := s.cfg.DB.Update(ctx, nil, func(tx *store.Tx) error { return s.putLogin(ctx, tx, x, who, key) }); err != nil {
		return nil, err
	}
	issued, err := s.sign(ctx, x, key, msg.GetCsr())
	return &controlv1.LoginResponse{Issued: issued}, err
}

func (s *Server) sign(ctx context.Context, user id.ID, key ca.PublicKey, csr []byte) (*controlv1.IssuedUser, error) {
	waiting, stop := context.WithTimeout(ctx, signingWait)
	defer stop()
	if s.signing.Acquire(waiting, 1) != nil {
		return nil, errBusy("the CA is signing for other logins")
	}
	defer s.signing.Release(1)
	return s.cfg.SignCertificate(ctx, user, key, csr)
}

func errBusy(why string) error {
	return rpc.Refuse(rpc.Errorf(errdefs.ErrResourceExhausted, "login: %s", why), "try again in a few seconds")
}

func refuseToken(why error, hint string) error {
	return rpc.Refuse(rpc.Errorf(errdefs.ErrPermissionDenied, "login: the token is refused: %v", why), hint)
}

const showClaimsHint = `"ctl login --show-claims ADDRESS" prints the claims of a new token, and "ctl issuer inspect --pretty ISSUER" shows an admin what the swarm expects`

// A verifiedToken is the content of a token with its issuer.
type verifiedToken struct {
	*login.Identity
	issuer       id.ID
	distrustedAt *int64
}

// verify fetches the keys of the issuer if the stored ones cannot decide.
func (s *Server) verify(ctx context.Context, text string, key ca.Digest) (*verifiedToken, error) {
	token, err := login.Parse(text)
	if err != nil {
		return nil, refuseToken(err, "send the ID token as the provider has issued it")
	}
	for fetched := false; ; fetched = true {
		snap := s.cfg.DB.Snapshot()
		cluster := id.Of(snap.Cluster().GetId())
		i, err := token.FindIssuer(snap.Issuers(), cluster, key)
		if err != nil {
			return nil, refuseToken(err, showClaimsHint)
		}
		distrusted := distrustedAt(snap.Cluster(), i.GetSpec())
		if i, err = withOwnKeys(snap.Cluster(), i); err != nil {
			return nil, err
		}
		who, err := token.Verify(i, cluster, key, time.Now())
		if olderThan(i.GetFetched(), maxKeyAge) {
			err = fmt.Errorf("the stored keys are too old, and perhaps %w", login.ErrUnknownKey)
		}
		switch {
		case err == nil:
			return &verifiedToken{who, id.Of(i.GetId()), distrusted}, nil
		case distrusted != nil || !errors.Is(err, login.ErrUnknownKey):
			return nil, refuseToken(err, showClaimsHint)
		case i.GetFetched() == nil:
			return nil, refuseToken(err, "an admin can store its current keys: ctl issuer update --keys FILE "+i.GetSpec().GetName())
		case fetched:
			return nil, refuseToken(err, "if the key is new, try again in a minute")
		}
		if err := s.fetchForLogin(ctx, i); err != nil {
			return nil, err
		}
	}
}

// putLogin writes the user x for a verified token, unless an earlier attempt has.
func (s *Server) putLogin(ctx context.Context, tx *store.Tx, x id.ID, who *verifiedToken, key ca.PublicKey) error {
	if err := checkLoginsOpen(tx.Snapshot); err != nil {
		return err
	}
	if u := tx.User(x); u != nil {
		return s.repeatLogin(ctx, tx, u, key)
	}
	i := tx.Issuer(who.issuer)
	u, err := login.Match(i, who.Identity)
	if err != nil {
		return refuseToken(err, showClaimsHint)
	}
	if err := cmp.Or(markToken(tx, i, u.GetLogin(), who.Identity), checkLoginLimits(tx.Snapshot, i, u.GetLogin())); err != nil {
		return err
	}
	if !s.perSubject.Allow(who.issuer.String() + who.Subject) {
		return errBusy("too many logins with this subject")
	}
	ttl := login.Lifetime(i.GetSpec())
	u.Id, u.Name, u.Ttl, u.CreatedBy = x.Bytes(), ca.LoginName(who.Label(), x), int64(ttl), "issuer:"+i.GetSpec().GetName()
	if err := s.cfg.RecordCertificate(ctx, tx, u, key); err != nil {
		return err
	}
	u.Login.ServiceCaDistrustedAt = who.distrustedAt
	u.Login.EndsAt = time.Unix(0, u.GetCurrent().GetIssuedAt()).Add(ttl).Truncate(time.Second).UnixNano()
	tx.Expect(store.KindCluster, tx.Cluster().GetId(), tx.Cluster().GetMeta().GetVersion()) // its root and its compromised managers
	return errors.Join(tx.PutUser(u), tx.Claim(store.ClaimUserName, u.GetName(), x))
}

// repeatLogin records the first certificate of a login again if its root no longer signs.
func (s *Server) repeatLogin(ctx context.Context, tx *store.Tx, u *modelv1.User, key ca.PublicKey) error {
	if !bytes.Equal(u.GetCurrent().GetKeySha256(), key.SHA256[:]) {
		return errUsed()
	}
	if signer := store.Signer(tx.Cluster().GetRoot()); bytes.Equal(u.GetCurrent().GetIssuer(), signer[:]) {
		return nil
	}
	u = proto.CloneOf(u)
	if err := s.cfg.RecordCertificate(ctx, tx, u, key); err != nil {
		return err
	}
	return tx.PutUser(u)
}

func errUsed() error {
	return refuseToken(errors.New("it was used before"), `get a new token, in GitLab by running the job again; if you have not used this one, tell an admin: "ctl user ls" shows the login that it gave`)
}

// markToken records the use of a token, and refuses a second one.
func markToken(tx *store.Tx, i *modelv1.Issuer, l *modelv1.Login, who *login.Identity) error {
	if i.GetSpec().GetReusable() {
		return nil
	}
	mark, rule := store.UsedTokenKey(who.ValidUntil, who.Digest), id.Of(l.GetRules()[0])
	if _, used := tx.Holder(store.ClaimUsedToken, mark); used {
		return errUsed()
	}
	marks := 0
	for range tx.ClaimsOwnedBy(rule) {
		marks++
	}
	if marks >= maxMarksPerRule {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "login: rule %s of issuer %s has accepted %d tokens that are still valid, which is the limit", rule, i.GetSpec().GetName(), marks),
			"use tokens that expire sooner")
	}
	return tx.Claim(store.ClaimUsedToken, mark, rule)
}

func checkLoginLimits(snap *store.Snapshot, i *modelv1.Issuer, l *modelv1.Login) error {
	hint := `end each login with "ctl logout"; an admin can shorten them: ctl issuer update --ttl TIME ` + i.GetSpec().GetName()
	refuse := func(who string, n int) error {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "login: %s has %d logins, which is the limit", who, n), hint)
	}
	if n := snap.CountLogins(); n >= maxLogins {
		return refuse("the swarm", n)
	}
	ofSubject, ofRule := 0, make([]int, len(l.GetRules()))
	for u := range snap.Logins() {
		other := u.GetLogin()
		if other.GetSubject() == l.GetSubject() && bytes.Equal(other.GetIssuer(), l.GetIssuer()) {
			ofSubject++
		}
		for _, rule := range other.GetRules() {
			if at := slices.IndexFunc(l.GetRules(), func(own []byte) bool { return bytes.Equal(own, rule) }); at >= 0 {
				ofRule[at]++
			}
		}
	}
	switch ofJob := login.IsForJobs(i.GetSpec()); {
	case !ofJob && ofSubject >= maxLoginsPerPerson:
		return refuse("this person", ofSubject)
	case ofJob && slices.Min(ofRule) >= maxLoginsPerRuleOfJob: // a rule that it shares with a busy job does not stop it
		return refuse(fmt.Sprintf("rule %s of issuer %s", id.Of(l.GetRules()[0]), i.GetSpec().GetName()), ofRule[0])
	}
	return nil
}

// Logout ends the login of the caller.
func (s *Server) Logout(ctx context.Context, _ *controlv1.LogoutRequest) (*controlv1.LogoutResponse, error) {
	caller, _ := rpc.FromContext(ctx)
	_, err := s.cfg.DB.Update(ctx, nil, func(tx *store.Tx) error {
		x := caller.UserIdentity.User
		if u := tx.User(x); x.IsZero() || u != nil && u.GetLogin() == nil {
			return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "logout: user %s has not logged in", caller.User), "an admin can remove a user: ctl user rm USER")
		}
		return tx.Delete(store.KindUser, x.Bytes())
	})
	return &controlv1.LogoutResponse{}, err
}

// EndLogins ends the logins with a subject, or with another name of a person.
func (s *Server) EndLogins(ctx context.Context, msg *controlv1.EndLoginsRequest) (*controlv1.EndLoginsResponse, error) {
	subject, resp := msg.GetSubject(), &controlv1.EndLoginsResponse{}
	if subject == "" {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "a subject must be named")
	}
	for n := store.MaxEndedLogins; n == store.MaxEndedLogins; resp.Ended += uint32(n) {
		_, err := s.cfg.DB.Update(ctx, nil, func(tx *store.Tx) (err error) {
			n, err = tx.EndLogins(func(u *modelv1.User) bool { return login.BelongsTo(u.GetLogin(), subject) })
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return resp, s.cfg.Revoke(ctx, func(by *modelv1.Deployer) bool {
		return by.GetLogin() != nil && login.BelongsTo(by.GetLogin(), subject)
	})
}
