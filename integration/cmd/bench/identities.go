package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"google.golang.org/grpc"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/keystore"
	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/contextstore"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/version"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// The names of the ways to revoke an identity, for the command line.
const (
	nodeRm     = "node rm"
	nodeRevoke = "node update --revoke"
	userRm     = "user rm"
	nodeDemote = "node demote"
)

// The identities are the identities to revoke.
type identities struct {
	swarm    *swarm
	managers []*process // measured, and never revoked
	nodes    []*member  // two for each trial
	spare    *process   // an additional manager, which is demoted and promoted again
}

// prepareIdentities joins enough workers for all trials, and one more manager.
func (env *environment) prepareIdentities(ctx context.Context, trials int) (*identities, error) {
	f, err := joinMembers(ctx, env.swarm, 2*trials)
	if err != nil {
		return nil, err
	}
	i := &identities{swarm: env.swarm, managers: env.swarm.managers[:env.managers:env.managers], nodes: f.members}
	i.spare, _, err = env.swarm.add(ctx)
	return i, err
}

// through returns the API of the manager that receives a trial's request. Trials
// alternate between the managers.
func (i *identities) through(trial int) controlv1.ControlClient {
	return controlv1.NewControlClient(i.managers[trial%len(i.managers)].conn)
}

// nodeToRemove removes a worker.
func (i *identities) nodeToRemove(_ context.Context, trial int) (*revocation, error) {
	m := i.nodes[2*trial]
	return m.workerRevocation(nodeRm, func(ctx context.Context) error {
		_, err := i.through(trial).RemoveNode(ctx, &controlv1.RemoveNodeRequest{RequestId: conn.RequestID(), Ref: m.node().String(), Force: true})
		return err
	}), nil
}

// nodeToRevoke revokes a worker's certificates.
func (i *identities) nodeToRevoke(_ context.Context, trial int) (*revocation, error) {
	m := i.nodes[2*trial+1]
	return m.workerRevocation(nodeRevoke, func(ctx context.Context) error {
		_, err := i.through(trial).UpdateNode(ctx, &controlv1.UpdateNodeRequest{RequestId: conn.RequestID(), Ref: m.node().String(), Revoke: true})
		return err
	}), nil
}

// The session counters of a worker. The new session has the lower counter, so it is
// refused without ending the open one.
const (
	openSession  = 1 << 40
	olderSession = 1
)

// workerRevocation returns the act for a worker with a session.
func (m *member) workerRevocation(name string, do func(context.Context) error) *revocation {
	return &revocation{
		name: name, revoke: do,
		dial: func(address string) (*grpc.ClientConn, error) {
			return rpc.Dial(address, rpc.ClientTLS(m.holder, rpc.Peer{}), rpc.WithDialer(m.dial)...)
		},
		streams:  []attempt{m.session(openSession)},
		requests: []request{{callsRefused, m.session(olderSession)}},
	}
}

// session opens a session with a counter.
func (m *member) session(counter uint64) attempt {
	return func(ctx context.Context, at *grpc.ClientConn, _ *process) (func() error, error) {
		stream, err := dispatchv1.NewDispatchClient(at).Session(ctx)
		if err != nil {
			return nil, err
		}
		hello := &rpcv1.Hello{Boot: m.node().Bytes(), FeatureLevel: version.FeatureLevel}
		err = stream.Send(&dispatchv1.SessionRequest{Heartbeat: 1, Open: &dispatchv1.Open{Hello: hello, Session: counter}})
		if err != nil && !errors.Is(err, io.EOF) { // otherwise the next read returns the reason
			return nil, err
		}
		first, err := stream.Recv()
		if end := first.GetEnd(); err == nil && end != nil {
			err = fmt.Errorf("the manager ended the session: %s", end.GetMessage())
		}
		return func() error { _, err := stream.Recv(); return err }, err
	}
}

// userToRemove removes an admin who follows events and the audit trail.
func (i *identities) userToRemove(ctx context.Context, trial int) (*revocation, error) {
	key, err := ca.NewKey()
	if err != nil {
		return nil, err
	}
	csr, err := ca.NewCSR(key)
	if err != nil {
		return nil, err
	}
	name := fmt.Sprintf("leaver%d", trial)
	resp, err := i.through(trial).CreateUser(ctx, &controlv1.CreateUserRequest{
		RequestId: conn.RequestID(), Name: name, Role: modelv1.UserRole_USER_ROLE_ADMIN, Csr: csr,
	})
	if err != nil {
		return nil, err
	}
	who, err := contextstore.New(resp.GetIssued(), key, time.Now())
	if err != nil {
		return nil, err
	}
	return &revocation{
		name: userRm,
		dial: func(address string) (*grpc.ClientConn, error) {
			return rpc.Dial(address, rpc.UserTLS(who.Credential, rpc.Peer{}))
		},
		streams:  []attempt{watchEvents, followAudit},
		requests: []request{{callsRefused, listNodes}, {callsRefused, watchEvents}},
		revoke: func(ctx context.Context) error {
			_, err := i.through(trial).RemoveUser(ctx, &controlv1.RemoveUserRequest{RequestId: conn.RequestID(), Ref: name})
			return err
		},
	}, nil
}

func watchEvents(ctx context.Context, at *grpc.ClientConn, _ *process) (func() error, error) {
	stream, err := controlv1.NewControlClient(at).WatchEvents(ctx, &controlv1.WatchEventsRequest{})
	return following(stream, err)
}

func followAudit(ctx context.Context, at *grpc.ClientConn, _ *process) (func() error, error) {
	stream, err := controlv1.NewControlClient(at).ReadAudit(ctx, &controlv1.ReadAuditRequest{Tail: 1, Follow: true})
	return following(stream, err)
}

// following reads the first message of a stream, which shows that it is open.
func following[M any](stream grpc.ServerStreamingClient[M], err error) (func() error, error) {
	if err != nil {
		return nil, err
	}
	_, err = stream.Recv()
	return func() error { _, err := stream.Recv(); return err }, err
}

func listNodes(ctx context.Context, at *grpc.ClientConn, _ *process) (func() error, error) {
	_, err := controlv1.NewControlClient(at).ListNodes(ctx, &controlv1.ListNodesRequest{})
	return nil, err
}

// managerToDemote demotes the additional manager after copying its keys. Its process
// continues as a worker. The measurement uses the copy.
func (i *identities) managerToDemote(ctx context.Context, trial int) (*revocation, error) {
	if err := i.swarm.setRole(ctx, i.spare, modelv1.Role_ROLE_MANAGER); err != nil {
		return nil, err
	}
	if err := i.swarm.waitReady(ctx); err != nil {
		return nil, err
	}
	holder, err := i.swarm.copyKeys(i.spare, fmt.Sprintf("copy%d", trial))
	if err != nil {
		return nil, err
	}
	dial := func(address string) (*grpc.ClientConn, error) {
		return rpc.Dial(address, rpc.ClientTLS(holder, rpc.Peer{}))
	}
	raft, err := i.raft(ctx, dial)
	if err != nil {
		return nil, err
	}
	return &revocation{
		name: nodeDemote, dial: dial,
		streams:  []attempt{raft},
		requests: []request{{callsRefused, witness}, {readsRefused, dataKeys}, {raftRefused, raft}},
		revoke: func(ctx context.Context) error {
			_, err := i.through(trial).UpdateNode(ctx, &controlv1.UpdateNodeRequest{
				RequestId: conn.RequestID(), Ref: filepath.Base(i.spare.dir), Role: modelv1.Role_ROLE_WORKER.Enum(),
			})
			return err
		},
	}, nil
}

// setRole changes the role of a process's node.
func (s *swarm) setRole(ctx context.Context, p *process, role modelv1.Role) error {
	_, err := s.control().UpdateNode(ctx, &controlv1.UpdateNodeRequest{
		RequestId: conn.RequestID(), Ref: filepath.Base(p.dir), Role: role.Enum(),
	})
	return err
}

// copyKeys copies the keys on a process's disk and returns the credential in the copy.
func (s *swarm) copyKeys(p *process, name string) (*ca.Holder, error) {
	to := filepath.Join(s.dir, name)
	if err := os.CopyFS(to, os.DirFS(filepath.Join(p.dir, "state", "keys"))); err != nil {
		return nil, err
	}
	dir, err := os.OpenRoot(to)
	if err != nil {
		return nil, err
	}
	defer func() { _ = dir.Close() }() // only read, so closing loses nothing
	keys, err := keystore.Open(dir)
	if err != nil {
		return nil, err
	}
	me, err := keys.Load()
	if err != nil {
		return nil, err
	}
	cred, err := me.Credential()
	if err != nil {
		return nil, err
	}
	holder := &ca.Holder{}
	holder.Set(cred)
	return holder, nil
}

// raft opens a raft stream as the additional manager. Votes and entries use such streams.
func (i *identities) raft(ctx context.Context, dial func(address string) (*grpc.ClientConn, error)) (attempt, error) {
	nodes, err := i.swarm.control().ListNodes(ctx, &controlv1.ListNodesRequest{})
	if err != nil {
		return nil, err
	}
	members := map[string]uint64{} // raft ids by address
	for _, n := range nodes.GetNodes() {
		members[n.GetManager().GetAddress()] = n.GetManager().GetRaftId()
	}
	cc, err := dial(i.managers[0].address)
	if err != nil {
		return nil, err
	}
	defer cc.Close()
	who, err := raftv1.NewRaftClient(cc).Ping(ctx, &raftv1.PingRequest{})
	if err != nil {
		return nil, err
	}
	hello := &rpcv1.Hello{Cluster: who.GetHello().GetCluster(), History: who.GetHello().GetHistory(), FeatureLevel: version.FeatureLevel}
	return func(ctx context.Context, at *grpc.ClientConn, to *process) (func() error, error) {
		stream, err := raftv1.NewRaftClient(at).Stream(ctx)
		if err != nil {
			return nil, err
		}
		err = stream.Send(&raftv1.StreamRequest{Hello: hello, From: members[i.spare.address], To: members[to.address]})
		if err != nil && !errors.Is(err, io.EOF) { // otherwise the next read returns the reason
			return nil, err
		}
		_, err = stream.Recv()
		return func() error { _, err := stream.Recv(); return err }, err
	}, nil
}

// witness makes a call that only managers may make, with an empty message.
func witness(ctx context.Context, at *grpc.ClientConn, _ *process) (func() error, error) {
	_, err := raftv1.NewMembersClient(at).Witness(ctx, &raftv1.WitnessRequest{})
	return nil, err
}

// dataKeys requests the data keys, with which managers decrypt the log and snapshots.
func dataKeys(ctx context.Context, at *grpc.ClientConn, _ *process) (func() error, error) {
	_, err := raftv1.NewMembersClient(at).Ring(ctx, &raftv1.RingRequest{})
	return nil, err
}
