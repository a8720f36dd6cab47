package identity

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// User returns the role of a user whose certificate is valid.
func (a *Authorizer) User(ctx context.Context, p rpc.UserProof) (modelv1.UserRole, error) {
	if err := a.checkContact(ctx, p.Open, p.Stale); err != nil {
		return 0, err
	}
	u, status := a.findUser(p)
	switch {
	case status != certNewer && status != certUnknown:
	case p.Open && status == certNewer:
		// Another manager accepted the certificate when the stream was opened, so this
		// replica is behind.
		return u.GetRole(), nil
	case (p.Open || p.Stale) && !a.InContact():
		return 0, fmt.Errorf("user %s: this manager has no record of this user: %w", p.Name, errdefs.ErrUnavailable)
	case !p.Open:
		// This replica may be behind, so wait for the newest entries and check again.
		wait, stop := context.WithTimeout(ctx, catchUpTimeout)
		defer stop()
		if err := a.Barrier(wait); err != nil {
			return 0, fmt.Errorf("user %s: this manager's copy of the record is out of date: %w", p.Name, err)
		}
		u, status = a.findUser(p)
	}
	err := userResult(u, status, p)
	if err != nil && p.IsLogin() {
		err = rpc.RefuseEndedLogin(p.UserIdentity)
	}
	return u.GetRole(), err
}

func (a *Authorizer) findUser(p rpc.UserProof) (*modelv1.User, certStatus) {
	snap := a.Store.Snapshot()
	u := snap.User(p.UserIdentity.User)
	if u == nil || u.GetLogin() != nil && time.Now().UnixNano() > u.GetLogin().GetEndsAt() {
		return nil, certUnknown
	}
	status := compare(snap.Cluster().GetRoot(), store.AcceptsUserIssuer, u, p.Generation, p.KeySHA256)
	if (status == certCurrent || status == certPrevious) && recordOf(u, p.UserIdentity) == nil {
		return u, certSuperseded
	}
	return u, status
}

// expiryRounding is the time by which a certificate can outlast its record, until the leader has recorded what an external CA has signed.
const expiryRounding = 2 * time.Minute

// recordOf returns the record of a user's certificate, or nil. It also compares the name and the expiry, because the holder of a
// user's key and of a leaked root key could sign others.
func recordOf(u *modelv1.User, who ca.UserIdentity) *modelv1.Certificate {
	for _, c := range []*modelv1.Certificate{u.GetCurrent(), u.GetPrevious()} {
		if c.GetGeneration() != who.Generation || !bytes.Equal(c.GetKeySha256(), who.KeySHA256[:]) {
			continue
		}
		if u.GetName() == who.Name && !who.NotAfter.After(time.Unix(0, c.GetNotAfter()).Add(expiryRounding)) {
			return c
		}
	}
	return nil
}

var _ rpc.UserRoots = (*Authorizer)(nil)

// RootOfUser returns the root that has signed a recorded certificate, if its users keep their certificates.
func (a *Authorizer) RootOfUser(who ca.UserIdentity) []byte {
	snap := a.Store.Snapshot()
	return store.UserRoot(snap.Cluster().GetRoot(), recordOf(snap.User(who.User), who).GetIssuer())
}

// userResult returns the reason why a user is refused, or nil.
func userResult(u *modelv1.User, status certStatus, p rpc.UserProof) error {
	switch status {
	case certCurrent:
		return nil
	case certPrevious:
		// The previous certificate may always repeat the request that replaced it,
		// because the answer may have been lost. Package control accepts only the
		// recorded key.
		if p.Method == controlv1.Control_RenewUser_FullMethodName || stillValid(u.GetPrevious(), p.Since) {
			return nil
		}
	case certUntrusted:
		return errRootDropped("user "+p.Name, reissue(p.Name))
	case certUnknown:
		return rpc.Refuse(rpc.Errorf(errdefs.ErrPermissionDenied, "user %s was removed from the swarm", p.Name),
			// Without a team, a copied command would give the user of one the whole swarm.
			fmt.Sprintf("ask an admin to create the user again: ctl user create %s --role ROLE [--team TEAM] -o FILE", p.Name))
	case certNewer:
		return rpc.Refuse(rpc.Errorf(errdefs.ErrUnauthenticated,
			"certificate of user %s has generation %d, but its record has only %d: the swarm was restored from an older state",
			p.Name, p.Generation, u.GetCurrent().GetGeneration()), reissue(p.Name))
	case certSuperseded:
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrUnauthenticated,
		"certificate of user %s, generation %d: it was replaced by a newer one", p.Name, p.Generation), reissue(p.Name))
}

// reissue returns the hint for a user whose certificate is not valid.
func reissue(name string) string {
	return fmt.Sprintf("ask an admin for a new certificate: ctl user renew %s -o FILE", name)
}

var _ rpc.TeamAuthorizer = (*Authorizer)(nil)

// TeamRoles returns the roles that a user has in teams.
func (a *Authorizer) TeamRoles(user id.ID) (roles []rpc.TeamRole) {
	snap := a.Store.Snapshot()
	for _, g := range snap.User(user).GetGrants() {
		if t := snap.TeamByName(g.GetTeam()); t != nil {
			roles = append(roles, rpc.TeamRole{Team: t.GetSpec(), Role: g.GetRole()})
		}
	}
	return roles
}
