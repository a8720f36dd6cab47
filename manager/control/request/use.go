package request

import (
	"context"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/rpc"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

// A UseRecorder writes the use of objects by a caller to the audit trail. It returns when the record is there.
type UseRecorder func(ctx context.Context, caller rpc.Caller, use *logv1.AuditEvent) error

// Record records that the caller uses objects which the log does not change: the container of a task, or a
// volume. Call it before the use begins, and refuse the use after an error, so that no use is missing in the trail. The objects
// contain no arguments and no data, because these can be secret. A nil UseRecorder returns an error.
func (u UseRecorder) Record(ctx context.Context, objects ...*logv1.AuditObject) error {
	if u == nil {
		return rpc.Errorf(errdefs.ErrNotImplemented, "this manager has no audit trail")
	}
	caller, _ := rpc.FromContext(ctx)
	return u(ctx, caller, &logv1.AuditEvent{Objects: objects, Requested: true})
}
