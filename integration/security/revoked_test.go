package security

import (
	"context"
	"errors"
	"io"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/testenv"
	"github.com/skep-project/skep/internal/version"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// session opens a node's session.
func session(ctx context.Context, cc *grpc.ClientConn) (dispatchv1.Dispatch_SessionClient, error) {
	s, err := dispatchv1.NewDispatchClient(cc).Session(ctx)
	if err != nil {
		return nil, err
	}
	open := &dispatchv1.SessionRequest{Heartbeat: 1, Open: &dispatchv1.Open{Session: 1 << 40, Hello: &rpcv1.Hello{Boot: []byte("of the thief----"), FeatureLevel: version.FeatureLevel}}}
	if err := s.Send(open); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	} // otherwise the next read returns the reason
	_, err = s.Recv()
	return s, err
}

// TestDemotedManagerCertificate uses keys that were copied while the node was a
// manager. After the demotion they must permit no manager method, no raft message and no
// open stream.
func TestDemotedManagerCertificate(t *testing.T) {
	s := sharedSwarm(t)
	fourth, err := s.host("m4")
	if err != nil {
		t.Fatal(err)
	}
	defer fourth.kill()
	if err := fourth.join(s.managers[0], asManager); err != nil {
		t.Fatal(err)
	}
	_, me := fourth.copyKeys(t)
	cred, err := me.Credential()
	if err != nil || cred.Identity.Role != asManager {
		t.Fatalf("the copied credential is %v, want a manager's: %v", cred, err)
	}
	copied := attacker{chain: cred.Chain, key: me.Key, from: "127.0.0.61"}
	node, err := s.managers[0].control().GetNode(within(t, soon), &controlv1.GetNodeRequest{Ref: "m4"})
	if err != nil {
		t.Fatal(err)
	}
	member := node.GetNode().GetManager().GetRaftId()
	cluster, _, err := s.managers[0].readBackup()
	if err != nil {
		t.Fatal(err)
	}
	raft := func(m *host) (raftv1.Raft_StreamClient, error) {
		st, err := raftv1.NewRaftClient(copied.conn(t, m)).Stream(within(t, 2*soon))
		if err != nil {
			return nil, err
		}
		to, err := s.managers[0].control().GetNode(within(t, soon), &controlv1.GetNodeRequest{Ref: m.name})
		if err != nil {
			return nil, err
		}
		hello := &rpcv1.Hello{Cluster: cluster.GetId(), History: cluster.GetHistory(), FeatureLevel: version.FeatureLevel}
		if err := st.Send(&raftv1.StreamRequest{Hello: hello, From: member, To: to.GetNode().GetManager().GetRaftId()}); err != nil && !errors.Is(err, io.EOF) {
			return nil, err
		} // otherwise the next read returns the reason
		_, err = st.Recv()
		return st, err
	}
	fourth.kill()
	var open []raftv1.Raft_StreamClient
	for _, m := range s.managers {
		st, err := raft(m)
		if err != nil {
			t.Fatalf("open a raft stream to %s before the demotion: %v", m.name, err)
		}
		open = append(open, st)
	}
	if _, err := s.managers[0].ctl("node", "demote", "m4"); err != nil {
		t.Fatal(err)
	}
	for i, st := range open {
		if _, err := st.Recv(); err == nil || errors.Is(err, context.DeadlineExceeded) || errdefs.IsDeadlineExceeded(err) {
			t.Errorf("the raft stream to %s is still open after the demotion: %v", s.managers[i].name, err)
		}
	}
	for _, m := range s.managers {
		for name, err := range callAll(t, copied.conn(t, m), func(m method) bool { return !isPublic(m) && !m.allows(rpcv1.Who_WHO_NODE) }) {
			if !denied(err) {
				t.Errorf("the demoted manager calls %s at %s: %v, want denied", name, m.name, err)
			}
		}
		if _, err := raft(m); !denied(err) {
			t.Errorf("the demoted manager opens a raft stream to %s: %v, want denied", m.name, err)
		}
		api := raftv1.NewMembersClient(copied.conn(t, m))
		if _, err := api.Join(within(t, soon), &raftv1.JoinRequest{RaftId: member, Address: fourth.addr}); !denied(err) {
			t.Errorf("the demoted manager joins the raft group at %s: %v, want denied", m.name, err)
		}
		if _, err := api.Ring(within(t, soon), &raftv1.RingRequest{}); !denied(err) {
			t.Errorf("the demoted manager requests the data keys from %s: %v, want denied", m.name, err)
		}
	}
}

// TestRevokedCertificateAtIsolatedFollower tests a follower that may have missed a
// revocation. It must accept no client until it is in contact with the quorum again, and
// then refuse the revoked one.
func TestRevokedCertificateAtIsolatedFollower(t *testing.T) {
	s := sharedSwarm(t)
	thief, joined := s.newWorker(t)
	user, _ := s.user(t, "leaver", modelv1.UserRole_USER_ROLE_ADMIN)
	admin, _ := s.user(t, "stayer", modelv1.UserRole_USER_ROLE_ADMIN)
	leader, followers := s.leader(t)
	alone, others := followers[0], []*host{followers[1], leader}
	suspend(t, alone)
	if _, err := leader.control().RemoveNode(within(t, soon), &controlv1.RemoveNodeRequest{RequestId: requestID(), Ref: joined.Credential.Identity.Node.String(), Force: true}); err != nil {
		t.Fatal(err)
	}
	if _, err := leader.control().RemoveUser(within(t, soon), &controlv1.RemoveUserRequest{RequestId: requestID(), Ref: "leaver"}); err != nil {
		t.Fatal(err)
	}
	suspend(t, others...)
	resume(t, alone)
	// For up to two seconds, the follower may still consider itself in contact with the
	// quorum. During that time it accepts only certificates that are valid in its own
	// state (see "Quorum contact" in ordering-rules.md).
	err := until("the follower to lose contact with the quorum", func() error {
		info, err := alone.local().Info(within(t, soon), &localv1.InfoRequest{})
		if err == nil && !info.GetOutOfContact() {
			err = errors.New("it reports contact")
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	for what, header := range map[string]func(context.Context) context.Context{
		"": func(ctx context.Context) context.Context { return ctx }, " with skep-stale": rpc.Stale,
	} {
		ctx := header(within(t, 2*soon))
		if _, err := session(ctx, thief.conn(t, alone)); !denied(err) && !errdefs.IsUnavailable(err) {
			t.Errorf("a removed node opens a session at the isolated manager%s: %v, want refused", what, err)
		}
		if _, err := cav1.NewAuthorityClient(thief.conn(t, alone)).Renew(ctx, &cav1.RenewRequest{Csr: csrOf(t, newKey(t))}); !denied(err) && !errdefs.IsUnavailable(err) {
			t.Errorf("a removed node requests a certificate from the isolated manager%s: %v, want refused", what, err)
		}
		// It also shows no secret to a user who is still an admin.
		for who, a := range map[string]attacker{"a removed admin": user, "an admin": admin} {
			secrets := 0
			for m := range methods() {
				if !m.allows(rpcv1.Who_WHO_USER) || m.policy.GetLocal() || !m.policy.GetShows() {
					continue
				}
				secrets++
				if err := m.call(ctx, a.conn(t, alone)); !denied(err) && !errdefs.IsUnavailable(err) {
					t.Errorf("%s calls %s at the isolated manager%s: %v, want refused", who, m.path(), what, err)
				}
			}
			if secrets == 0 {
				t.Error("no method with secrets was called")
			}
		}
	}
	resume(t, others...)
	if err := until("the manager to refuse the removed node", func() error {
		_, err := session(within(t, soon), thief.conn(t, alone))
		if denied(err) {
			return nil
		}
		return errors.Join(errors.New("not refused yet"), err)
	}); err != nil {
		t.Error(err)
	}
	if err := s.waitReady(); err != nil {
		t.Error(err)
	}
}

// suspend suspends processes, as if their hosts hung.
func suspend(t *testing.T, hosts ...*host) {
	t.Helper()
	for _, h := range hosts {
		testenv.Suspend(t, h.cmd.Process.Pid)
		t.Cleanup(func() { _ = h.cmd.Process.Signal(syscall.SIGCONT) }) // the process may already run again
	}
}

func resume(t *testing.T, hosts ...*host) {
	t.Helper()
	for _, h := range hosts {
		if err := h.cmd.Process.Signal(syscall.SIGCONT); err != nil {
			t.Fatal(err)
		}
	}
}

// TestStolenKeyAfterRenewal uses the key of a superseded certificate to request the
// next one. The request must not succeed without an operator.
func TestStolenKeyAfterRenewal(t *testing.T) {
	s := sharedSwarm(t)
	owner, joined := s.newWorker(t)
	thief := owner
	for range 2 { // the previous certificate may repeat its own renewal request
		key := newKey(t)
		next, err := renew(t, owner.conn(t, s.managers[1]), csrOf(t, key))
		if err != nil {
			t.Fatal(err)
		}
		owner = attacker{chain: next.GetIssued().GetChain(), key: key, from: owner.from}
	}
	for _, m := range s.managers {
		if _, err := session(within(t, soon), thief.conn(t, m)); !denied(err) {
			t.Errorf("a session with the first certificate at %s: %v, want denied", m.name, err)
		}
	}
	got, err := renew(t, thief.conn(t, s.managers[2]), csrOf(t, newKey(t)))
	if err == nil && got.GetIssued() != nil {
		t.Errorf("the old key of node %s got a new certificate", joined.Credential.Identity.Node)
	}
	if err != nil && !denied(err) {
		t.Errorf("the old key requests a certificate: %v, want denied or pending", err)
	}
	if _, err := session(within(t, soon), owner.conn(t, s.managers[0])); err != nil {
		t.Errorf("the owner's session: %v", err)
	}
}

// TestWorkerPosesAsManager checks that nodes and users detect this in the handshake
// and send nothing.
func TestWorkerPosesAsManager(t *testing.T) {
	s := sharedSwarm(t)
	worker, joined := s.newWorker(t)
	_, who := s.user(t, "dialler", modelv1.UserRole_USER_ROLE_VIEWER)
	m := attacker{chain: [][]byte{worker.chain[0], s.root.der}, key: worker.key}.serveAsManager(t)
	holder := &ca.Holder{}
	holder.Set(joined.Credential)
	for what, dial := range map[string]func() (*grpc.ClientConn, error){
		"a node": func() (*grpc.ClientConn, error) { return rpc.Dial(m.addr, rpc.ClientTLS(holder, rpc.Peer{})) },
		"a user": func() (*grpc.ClientConn, error) { return rpc.Dial(m.addr, rpc.UserTLS(who.Credential, rpc.Peer{})) },
	} {
		cc, err := dial()
		if err != nil {
			t.Fatal(err)
		}
		defer cc.Close()
		_, err = controlv1.NewControlClient(cc).ListNodes(within(t, 5*time.Second), &controlv1.ListNodesRequest{})
		if err == nil || !strings.Contains(err.Error(), "worker's certificate") {
			t.Errorf("%s: %v, want an error about a worker's certificate", what, err)
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.received.Len() > 0 {
		t.Errorf("the client sent %d bytes to the impostor, want 0", m.received.Len())
	}
}
