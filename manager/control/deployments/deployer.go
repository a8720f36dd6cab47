package deployments

import (
	"context"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// deployerOf returns the caller of ctx. snap has the whole state.
func deployerOf(ctx context.Context, snap *store.Snapshot) *modelv1.Deployer {
	c, _ := rpc.FromContext(ctx)
	return &modelv1.Deployer{Name: c.User, User: c.UserIdentity.User.Bytes(), Role: c.UserRole, Teams: rpc.TeamsOf(ctx),
		Login: snap.User(c.UserIdentity.User).GetLogin(), Node: c.SocketNode.Bytes(), Address: c.Address}
}

// asDeployer returns the context for a call of a method in the name of a deployer. The audit trail then names both.
func asDeployer(ctx context.Context, by *modelv1.Deployer, method string) context.Context {
	c := rpc.Caller{Kind: rpc.User, User: by.GetName(), UserRole: by.GetRole(), SocketNode: id.Of(by.GetNode()), Address: by.GetAddress(), Method: method}
	if len(by.GetUser()) > 0 {
		c.UserIdentity = ca.UserIdentity{User: id.Of(by.GetUser()), Name: by.GetName()}
	}
	return rpc.WithCaller(rpc.WithTeams(ctx, by.GetTeams()), c)
}

// lostAccess returns why the deployer of d must not change the stack any more, or "". A logout and the end of a certificate do not
// count, because a pipeline that does not wait has both. snap has the whole state.
func lostAccess(snap *store.Snapshot, d *modelv1.Deployment) string {
	by := d.GetDeployer()
	switch login := by.GetLogin(); {
	case login != nil && !snap.HasRules(login):
		return "a rule by which user " + by.GetName() + " has logged in was removed"
	case login == nil && len(by.GetUser()) > 0 && snap.User(id.Of(by.GetUser())) == nil:
		return "user " + by.GetName() + " was removed"
	case hasOtherOwner(snap, d):
		return "the stack has changed its team"
	case snap.Cluster().GetCondemnation().GetStartedAt() > d.GetMeta().GetCreatedAt():
		return "the recovery from a compromised manager has begun"
	}
	return ""
}

// expectAccess makes a transaction depend on the records that lostAccess has read in snap.
func expectAccess(tx *store.Tx, snap *store.Snapshot, by *modelv1.Deployer) {
	if issuer := by.GetLogin().GetIssuer(); len(issuer) > 0 {
		tx.Expect(store.KindIssuer, issuer, snap.Version(store.KindIssuer, issuer))
	} else if len(by.GetUser()) > 0 {
		tx.Expect(store.KindUser, by.GetUser(), snap.Version(store.KindUser, by.GetUser()))
	}
}

// Revoke cancels the running deployments of the users that match. Call it for a revocation that the state does not show afterwards:
// the replacement of a certificate by an admin, and the end of a login by an admin.
func (e *Engine) Revoke(ctx context.Context, matches func(*modelv1.Deployer) bool) error {
	defer e.wake()
	isRevoked := func(d *modelv1.Deployment) bool { return d.GetState() == running && matches(d.GetDeployer()) }
	for _, d := range e.records.open(e.db.Snapshot()) {
		if !isRevoked(d) {
			continue
		}
		if err := e.end(ctx, d, cancelled, "the access of user "+d.GetDeployer().GetName()+" was revoked"); err != nil {
			return err
		}
	}
	return nil
}
