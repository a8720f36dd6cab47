package rpc

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// roleNeeds lists the needs that each user role satisfies. The .proto files state the need
// of each method.
var roleNeeds = map[modelv1.UserRole][]rpcv1.Need{
	modelv1.UserRole_USER_ROLE_DISCOVERY: {rpcv1.Need_NEED_BELONG, rpcv1.Need_NEED_DISCOVER},
	modelv1.UserRole_USER_ROLE_VIEWER:    {rpcv1.Need_NEED_BELONG, rpcv1.Need_NEED_DISCOVER, rpcv1.Need_NEED_VIEW, rpcv1.Need_NEED_LOGS},
	modelv1.UserRole_USER_ROLE_OPERATOR: {
		rpcv1.Need_NEED_BELONG, rpcv1.Need_NEED_DISCOVER, rpcv1.Need_NEED_VIEW, rpcv1.Need_NEED_LOGS, rpcv1.Need_NEED_OPERATE, rpcv1.Need_NEED_EXEC,
		rpcv1.Need_NEED_SUPPLY,
	},
	modelv1.UserRole_USER_ROLE_SUPPLIER: {rpcv1.Need_NEED_BELONG, rpcv1.Need_NEED_SUPPLY},
	modelv1.UserRole_USER_ROLE_ROTATOR:  {rpcv1.Need_NEED_BELONG, rpcv1.Need_NEED_ROTATE},
	modelv1.UserRole_USER_ROLE_ADMIN: {
		rpcv1.Need_NEED_BELONG, rpcv1.Need_NEED_DISCOVER, rpcv1.Need_NEED_VIEW, rpcv1.Need_NEED_LOGS, rpcv1.Need_NEED_OPERATE, rpcv1.Need_NEED_EXEC,
		rpcv1.Need_NEED_SUPPLY, rpcv1.Need_NEED_ROTATE, rpcv1.Need_NEED_ADMIN,
	},
}

// roleOrder lists the roles, those with the fewest permissions first.
var roleOrder = []modelv1.UserRole{
	modelv1.UserRole_USER_ROLE_DISCOVERY, modelv1.UserRole_USER_ROLE_VIEWER, modelv1.UserRole_USER_ROLE_SUPPLIER,
	modelv1.UserRole_USER_ROLE_ROTATOR, modelv1.UserRole_USER_ROLE_OPERATOR, modelv1.UserRole_USER_ROLE_ADMIN,
}

// Grants reports whether a role satisfies the need of a method. Unknown roles satisfy
// none.
func Grants(role modelv1.UserRole, need rpcv1.Need) bool {
	return slices.Contains(roleNeeds[role], need)
}

// IsRole reports whether the role exists.
func IsRole(role modelv1.UserRole) bool { return roleNeeds[role] != nil }

// Roles returns all user roles, those with the fewest permissions first.
func Roles() []modelv1.UserRole { return slices.Clone(roleOrder) }

// RoleNamed returns the role that users type as name: "viewer".
func RoleNamed(name string) (modelv1.UserRole, bool) {
	role := modelv1.UserRole(modelv1.UserRole_value["USER_ROLE_"+strings.ToUpper(name)])
	return role, IsRole(role)
}

// RoleName returns the role as users type it: "viewer".
func RoleName(role modelv1.UserRole) string {
	return strings.ToLower(strings.TrimPrefix(role.String(), "USER_ROLE_"))
}

// A UserProof describes a user's certificate and connection for an Authorizer.
type UserProof struct {
	ca.UserIdentity
	// Since, Method and Open are as in Proof.
	Since  time.Time
	Method string
	Open   bool
	// Stale is true if the user asked for a stale read and the method allows it.
	Stale bool
	// Expired is true if the certificate has expired. The call is then refused.
	Expired bool
}

func (c *call) newUserProof(since time.Time, stale bool) UserProof {
	return UserProof{
		UserIdentity: c.caller.UserIdentity, Since: since, Method: c.method.name, Stale: stale,
		Expired: time.Now().After(c.caller.UserIdentity.NotAfter),
	}
}

// authoriseUser checks a user's certificate, live record and role.
func (s *Server) authoriseUser(ctx context.Context, c *call) error {
	judge, m := c.managerSide.authorizer, c.method
	switch {
	case m.policy.GetLocal():
		return Refuse(Errorf(errdefs.ErrPermissionDenied, "to %s is possible only on the node's own socket", m.policy.GetDeed()),
			"run the command on the node itself, as root")
	case judge == nil:
		return s.notManager()
	case c.user.Expired && c.user.IsLogin():
		return RefuseEndedLogin(c.user.UserIdentity)
	case c.user.Expired:
		return userExpired(c.user, s.self())
	}
	role, err := judge.User(ctx, c.user)
	if err != nil {
		return err
	}
	c.caller.UserRole = role
	if judge, ok := judge.(TeamAuthorizer); ok && !Grants(role, rpcv1.Need_NEED_OPERATE) { // a team adds nothing to an operator
		c.teams = judge.TeamRoles(c.caller.UserIdentity.User)
	}
	if Grants(role, m.policy.GetNeeds()) {
		return nil
	}
	if m.policy.GetTeams() && len(c.teams) > 0 && !IsTeamRole(role) { // a viewer of the swarm whose login also operates teams
		c.caller.UserRole, c.seesOthers = modelv1.UserRole_USER_ROLE_TEAM_OPERATOR, true
	}
	if IsTeamRole(c.caller.UserRole) {
		return c.authoriseTeamUser()
	}
	return errMissingRole(c.caller.UserIdentity, role, m.policy)
}

// errMissingRole returns the error for a user whose role does not permit the action. A user's
// role cannot change, so the hint suggests a new user or login.
func errMissingRole(who ca.UserIdentity, role modelv1.UserRole, p *rpcv1.Policy) error {
	least, has := leastRole(p.GetNeeds()), "has no role"
	switch {
	case role == modelv1.UserRole_USER_ROLE_DISCOVERY:
		has = "has the role discovery"
	case IsRole(role):
		has = "is " + withArticle(RoleName(role))
	}
	return Refuse(Errorf(errdefs.ErrPermissionDenied, "the role %s is required to %s, and user %s %s", least, p.GetDeed(), who.Name, has),
		roleHint(who, "--role "+least))
}

// leastRole names the role with the fewest permissions that satisfies need. It is never discovery
// or supplier, which are for programs.
func leastRole(need rpcv1.Need) string {
	for _, role := range roleOrder {
		if role != modelv1.UserRole_USER_ROLE_DISCOVERY && role != modelv1.UserRole_USER_ROLE_SUPPLIER && Grants(role, need) {
			return RoleName(role)
		}
	}
	return "(none)" // no method has such a need
}

func withArticle(word string) string {
	if strings.ContainsAny(word[:1], "aeiou") {
		return "an " + word
	}
	return "a " + word
}

func userExpired(p UserProof, manager id.ID) error {
	return RefuseWithClock(Errorf(errdefs.ErrUnauthenticated, "certificate of user %s expired at %s", p.Name, p.NotAfter.UTC().Format(time.RFC3339)),
		fmt.Sprintf("ask an admin for a new one: ctl user renew %s -o FILE", p.Name), manager, time.Now())
}

// earlyRenewalHint begins the hint of RefuseEarlyRenewal. Clients recognise the refusal by it, so it must not change.
const earlyRenewalHint = "it may be renewed from "

// RefuseEarlyRenewal returns the error for a user whose certificate of the given age cannot be renewed before the time from.
func RefuseEarlyRenewal(user string, age time.Duration, from time.Time) error {
	return Refuse(Errorf(errdefs.ErrFailedPrecondition, "the certificate of user %s is only %v old and is not renewed yet", user, age.Round(time.Second)),
		earlyRenewalHint+from.UTC().Format(time.RFC3339)+" on")
}

// IsEarlyRenewal reports whether err is a result of RefuseEarlyRenewal.
func IsEarlyRenewal(err error) bool { return strings.HasPrefix(HintOf(err), earlyRenewalHint) }

// UserRoots is an Authorizer that accepts the certificates of users after a rotation of their root. With any other, they are refused.
type UserRoots interface {
	// RootOfUser returns the root, in DER, that must have signed a certificate. It returns nil unless the certificate is on record, so
	// the key of a previous root does not pass a handshake by itself.
	RootOfUser(who ca.UserIdentity) []byte
}

// errNoUserRecords is the result of a handshake with a user's certificate that only a manager could verify.
var errNoUserRecords = errors.New("the certificate of a user has an unknown root, and this node does not have the records of users")

// verifyUser checks a user's certificate chain against the current roots, or against the root in its record. judge is nil unless
// this node is a manager. verifyUser accepts a certificate outside its validity, so that each call can return a clear error.
func verifyUser(h *ca.Holder, judge Authorizer, chain []*x509.Certificate) error {
	c := h.Get()
	if c == nil {
		return errors.New("this node is in no cluster and trusts no roots")
	}
	who, err := ca.UserFromCert(chain[0])
	if err != nil {
		return err
	}
	if who.Cluster != c.Identity.Cluster {
		return fmt.Errorf("user %s belongs to cluster %s, this node to %s", who.Name, who.Cluster, c.Identity.Cluster)
	}
	verify := func(roots *ca.Bundle) error {
		if _, err := roots.VerifyUser(chain, time.Now()); !errors.Is(err, ca.ErrClock) {
			return err
		}
		return nil
	}
	if err = verify(c.Roots); !errors.As(err, new(x509.UnknownAuthorityError)) {
		return err
	}
	if judge == nil {
		return errNoUserRecords
	}
	if records, ok := judge.(UserRoots); ok {
		if recorded, parseErr := ca.ParseBundle([][]byte{records.RootOfUser(who)}); parseErr == nil {
			return verify(recorded)
		}
	}
	return err
}

// inGrace reports whether a certificate is invalid only because it expired, at most grace
// ago.
func inGrace(err error, now, notAfter time.Time, grace time.Duration) bool {
	return errors.Is(err, ca.ErrClock) && now.After(notAfter) && now.Sub(notAfter) <= grace
}

// UserTLS returns the TLS configuration of a user who dials the manager want, as
// ClientTLS does for a node.
func UserTLS(u *ca.UserCredential, want Peer) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		NextProtos: []string{"h2"},
		// Host names prove nothing here; VerifyConnection checks the certificate.
		InsecureSkipVerify:     true,
		SessionTicketsDisabled: true,
		GetClientCertificate:   func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return u.TLS(), nil },
		VerifyConnection: func(state tls.ConnectionState) error {
			now := time.Now()
			who, err := u.Roots.Verify(state.PeerCertificates, now)
			if err != nil && !notYetValid(err, now, who.NotBefore) {
				return err
			}
			if who.Cluster != u.Identity.Cluster {
				return fmt.Errorf("node %s belongs to cluster %s, user %s to %s", who.Node, who.Cluster, u.Identity.Name, u.Identity.Cluster)
			}
			return want.check(who)
		},
	}
}

// logChange logs a change by a remote user, or its refusal.
func (s *Server) logChange(c *call, err error) {
	if c.caller.UserIdentity.IsZero() || c.method.policy.GetUnmetered() {
		return
	}
	attrs := []any{slog.String("user", c.caller.Key()), slog.String("method", path.Base(c.method.name)), slog.String("addr", c.caller.Address)}
	if !c.caller.ForwardedBy.IsZero() {
		attrs = append(attrs, slog.String("via", c.caller.ForwardedBy.String()))
	}
	if err != nil {
		attrs = append(attrs, slog.String("code", codeOf(err).String()))
		if reason := reasonOf(err); reason != "" {
			attrs = append(attrs, slog.String("err", reason))
		}
		s.cfg.Log.Info("change by a user refused", attrs...)
		return
	}
	s.cfg.Log.Info("change by a user", attrs...)
}
