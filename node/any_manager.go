package node

import (
	"cmp"
	"context"
	"slices"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/internal/rpc"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
)

// anyManager calls do with a connection to one manager after another until one answers.
func (mem *member) anyManager(ctx context.Context, do func(context.Context, *grpc.ClientConn) error) error {
	mem.mu.Lock()
	list := slices.Clone(mem.me.Settings.GivenManagers.GetManagers())
	mem.mu.Unlock()
	return firstAnswer(ctx, append(list, mem.managers().GetManagers()...), func(m *cav1.Manager) error {
		conn, err := mem.dial(m)
		if err != nil {
			return rpc.Errorf(errdefs.ErrUnavailable, "%v", err)
		}
		defer conn.Close() // its one call has ended
		return do(ctx, conn)
	})
}

// firstAnswer calls the managers one after another until one answers. It also calls the next one
// if a node of the list is not a manager at present, and after Unauthenticated: older managers
// return this error if the certificate of the forwarding manager has expired. It returns that
// error if no manager accepts the call.
func firstAnswer(ctx context.Context, list []*cav1.Manager, call func(*cav1.Manager) error) error {
	err := rpc.Errorf(errdefs.ErrUnavailable, "this node knows no manager")
	var refused error
	for _, m := range list {
		err = call(m)
		switch {
		case err == nil || ctx.Err() != nil:
			return err
		case errdefs.IsUnauthorized(err):
			refused = cmp.Or(refused, err)
		case !errdefs.IsUnavailable(err) && rpc.RefusalOf(err).GetNotManager() == nil:
			return err
		}
	}
	return cmp.Or(refused, err)
}
