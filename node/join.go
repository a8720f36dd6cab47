package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/containerd/errdefs"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/manager"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
)

// joinManagers prepares this node to become a raft member: it gets a manager certificate,
// the keyring and an empty log. It first removes the remains of an interrupted attempt,
// because a raft id must never be reused.
func (mem *member) joinManagers(ctx context.Context, v view) error {
	if !mem.isManager() {
		// The desired state has already triggered the renewal. If the certificate does
		// not arrive, it may be recorded but lost on the way, so request it again.
		if mem.pause(ctx, renewPatience, v.changed); ctx.Err() == nil && !mem.changedSince(v) {
			mem.renewer.RenewForRole(modelv1.Role_ROLE_MANAGER)
		}
		return nil
	}
	if err := mem.node.clearManager(); err != nil {
		return err
	}
	raftID := manager.NewRaftID()
	resp, err := mem.askToJoin(ctx, raftID)
	if err != nil {
		return err
	}
	return mem.install(ctx, resp, raftID)
}

// isManager reports whether this node has a manager's certificate.
func (mem *member) isManager() bool {
	return mem.node.holder.Get().Identity.Role == modelv1.Role_ROLE_MANAGER
}

// changedSince reports whether v is outdated.
func (mem *member) changedSince(v view) bool {
	select {
	case <-v.changed:
		return true
	default:
		return false
	}
}

// askToJoin gets the keyring from the leader. It serves the port during the request,
// because the leader connects back to this node.
func (mem *member) askToJoin(ctx context.Context, raftID uint64) (*raftv1.JoinResponse, error) {
	listener, err := mem.listen()
	if err != nil {
		return nil, err
	}
	mem.node.server.Mount(&raftv1.Raft_ServiceDesc, pingServer{})
	defer mem.node.server.Mount(&raftv1.Raft_ServiceDesc, nil)
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	g, sctx := errgroup.WithContext(ctx)
	g.Go(func() error { return serve(sctx, mem.node.server, listener) })
	resp, err := mem.requestJoin(sctx, raftID)
	stop()
	return resp, errors.Join(err, g.Wait())
}

// pingServer answers the leader's connection check before this node is a member. The TLS
// handshake proves the node's identity.
type pingServer struct {
	raftv1.UnimplementedRaftServer
}

// Ping returns this host's clock.
func (pingServer) Ping(context.Context, *raftv1.PingRequest) (*raftv1.PingResponse, error) {
	return &raftv1.PingResponse{Clock: time.Now().UnixNano()}, nil
}

// finishJoin runs the installed member and has the leader add it as a learner. It can run
// again after a crash, because the leader adds a raft id only once. An error before the node is a member is the fault of
// its promotion.
func (mem *member) finishJoin(ctx context.Context, ms managerState) (err error) {
	defer func() {
		if ms.Member == 0 && ctx.Err() == nil {
			mem.reportPromotion(err)
		}
	}()
	m, listener, err := mem.openManager(ctx, ms)
	if err != nil {
		return err
	}
	return mem.runManager(ctx, m, listener, func(ctx context.Context) error {
		var err error
		if ms.Member, err = mem.becomeLearner(ctx, m.RaftID(), false); err != nil {
			return err
		}
		mem.reportPromotion(nil)
		if err := ms.write(mem.node.state, managerStateFile); err != nil {
			return err
		}
		return mem.watchRemoval(ctx, m, ms.Member)
	})
}

func (mem *member) requestJoin(ctx context.Context, raftID uint64) (resp *raftv1.JoinResponse, err error) {
	ctx, stop := context.WithTimeout(ctx, joinTimeout)
	defer stop()
	err = mem.anyManager(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		resp, err = raftv1.NewMembersClient(conn).Join(ctx, &raftv1.JoinRequest{
			Hello: mem.node.hello(), RaftId: raftID, Address: mem.advertised(),
		})
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("join the managers: %w", err)
	}
	return resp, nil
}

// renewPatience is how long the node waits for the certificate of its new role before it
// requests it again.
const renewPatience = 5 * time.Second

// joinTimeout limits one attempt to join the managers.
const joinTimeout = 30 * time.Second

// install writes the keyring and an empty log to disk.
func (mem *member) install(ctx context.Context, resp *raftv1.JoinResponse, raftID uint64) error {
	ring, err := sealed.KeyringFromProto(resp.GetKeyring())
	if err != nil {
		return fmt.Errorf("join the managers: %w", err)
	}
	history, err := id.FromBytes(resp.GetHistory())
	if err != nil {
		return fmt.Errorf("join the managers: %w", err)
	}
	ms := managerState{Installed: true}
	for _, p := range resp.GetPeers() {
		node, err := id.FromBytes(p.GetNode())
		if err != nil {
			return fmt.Errorf("join the managers: %w", err)
		}
		ms.Peers = append(ms.Peers, peer{RaftID: p.GetRaftId(), Node: node.String(), Address: p.GetAddress()})
	}
	// Lock the keys before saving the keyring, so that the keyring is never on disk under
	// an unencrypted KEK.
	if err := mem.followUnlockKey(ctx, sealed.NewSecret(resp.GetUnlockKey()), resp.GetUnlockNumber()); err != nil {
		return fmt.Errorf("join the managers: %w", err)
	}
	if err := mem.node.keys.SaveRing(resp.GetKeyring()); err != nil {
		return fmt.Errorf("join the managers: %w", err)
	}
	err = manager.JoinLog(manager.RaftLog{
		Dir: mem.node.cfg.StateDir, RaftID: raftID, Cluster: mem.identity.Cluster, History: history, Node: mem.identity.Node,
		Ring: ring, Log: mem.node.cfg.Log,
	})
	if err != nil {
		return fmt.Errorf("join the managers: %w", err)
	}
	return ms.write(mem.node.state, managerStateFile)
}

// becomeLearner retries until the leader has added this member as a learner. It returns
// the index of the member's record.
func (mem *member) becomeLearner(ctx context.Context, raftID uint64, witness bool) (uint64, error) {
	ctx, stop := context.WithTimeout(ctx, joinTimeout)
	defer stop()
	for {
		var resp *raftv1.ReadyResponse
		err := mem.anyManager(ctx, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
			resp, err = raftv1.NewMembersClient(conn).Ready(ctx, &raftv1.ReadyRequest{RaftId: raftID, Address: mem.advertised(), Hello: mem.node.hello(), Witness: witness})
			return err
		})
		if err == nil {
			return resp.GetIndex(), nil
		}
		if errdefs.IsPermissionDenied(err) || errdefs.IsNotFound(err) {
			mem.node.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "the managers refused this node as a raft member", slog.Any("err", err))
			return 0, errNotMember
		}
		if !errdefs.IsUnavailable(err) || ctx.Err() != nil {
			return 0, fmt.Errorf("join the managers: %w", err)
		}
		mem.pause(ctx, 200*time.Millisecond, nil)
	}
}

// ownAddress returns the address at which this node reaches its own manager.
func (mem *member) ownAddress() string {
	mem.mu.Lock()
	defer mem.mu.Unlock()
	return endpoint{listen: mem.me.Settings.Listen, advertise: mem.me.Settings.Advertise}.localAddress(mem.node.addresses())
}

func (mem *member) advertised() string {
	mem.mu.Lock()
	defer mem.mu.Unlock()
	return mem.me.Settings.Advertise
}
