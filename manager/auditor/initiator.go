package auditor

import (
	"context"
	"path"

	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/audit"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

type systemActionKey struct{}

// WithSystemAction returns a context for an action that the cluster starts itself, so that the audit
// trail records it. did names the action.
func WithSystemAction(ctx context.Context, did string) context.Context {
	return context.WithValue(ctx, systemActionKey{}, did)
}

// InitiatorOf returns the initiator and the action of the call in ctx, or nil if ctx has neither
// a caller nor an action of the cluster.
func InitiatorOf(ctx context.Context) *logv1.Initiator {
	if c, ok := rpc.FromContext(ctx); ok {
		return callInitiator(c)
	}
	if did, ok := ctx.Value(systemActionKey{}).(string); ok {
		return &logv1.Initiator{Who: audit.Swarm, Method: did}
	}
	return nil
}

func callInitiator(c rpc.Caller) *logv1.Initiator {
	return &logv1.Initiator{
		Who: c.Key(), User: c.UserIdentity.User.Bytes(), On: c.SocketNode.Bytes(), From: rpc.HostOf(c.Address), Via: c.ForwardedBy.Bytes(), Method: path.Base(c.Method),
	}
}
