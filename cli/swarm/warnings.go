package swarm

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/internal/rpc"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// callWithWarnings is like conn.CallLocal, and also returns the daemon's warnings about its host.
func callWithWarnings[Q, A any](ctx context.Context, api *conn.Conn, method conn.LocalMethod[Q, A], q Q) (A, []string, error) {
	var header metadata.MD
	a, err := conn.CallLocal(ctx, api, func(c localv1.LocalClient, ctx context.Context, q Q, options ...grpc.CallOption) (A, error) {
		return method(c, ctx, q, append(options, grpc.Header(&header))...)
	}, q)
	return a, header.Get(rpc.WarningHeader), err
}
