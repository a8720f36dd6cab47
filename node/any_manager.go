package node

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/internal/rpc"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
)

// anyManager calls do with a connection to one manager after another until one answers.
func (mem *member) anyManager(ctx context.Context, do func(context.Context, *grpc.ClientConn) error) error {
	mem.mu.Lock()
	given := mem.me.Settings.GivenManagers.GetManagers()
	mem.mu.Unlock()
	return firstAnswer(ctx, slices.Concat(given, mem.leaderIfExpired(), mem.managers().GetManagers()), func(m *cav1.Manager) error {
		conn, err := mem.dial(m)
		if err != nil {
			return rpc.Errorf(errdefs.ErrUnavailable, "%v", err)
		}
		defer conn.Close() // its one call has ended
		return do(ctx, conn)
	})
}

// leaderIfExpired returns the leader if this node is a manager whose certificate has expired. Those of the other managers may
// have expired too, so that they forward no call. The agent's list can lack the leader, and gets no update without a session.
func (mem *member) leaderIfExpired() []*cav1.Manager {
	m, own := mem.snapshot().manager, mem.node.holder.Get()
	if m == nil || own == nil || !time.Now().After(own.Identity.NotAfter) {
		return nil
	}
	if leader := m.Leader(); leader != nil {
		return []*cav1.Manager{leader}
	}
	return nil
}

// firstAnswer calls the managers one after another until one answers. It also calls the next one
// if a node of the list is not a manager at present, and after Unauthenticated, because a manager
// with a wrong clock or an old state can refuse a valid certificate. It returns that error if no
// manager accepts the call.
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
