package virtualtime

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/version"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// revocationLimit is the time limit after which every manager in contact with the quorum must
// enforce a revocation (see "Quorum contact" in ordering-rules.md).
const revocationLimit = time.Second

// A thief has a copy of a node's key and certificate on another machine.
type thief struct {
	c      *cluster
	holder ca.Holder
	boot   []byte
}

// thief copies the identity on a host's disk, and the boot id. With another boot id, the managers would refuse it as a clone.
func (h *host) thief() *thief {
	h.c.t.Helper()
	me, _ := h.identity()
	cred, err := me.Credential()
	if err != nil {
		h.c.t.Fatal(err)
	}
	boot, err := os.ReadFile(filepath.Join(h.disk, "boot_id"))
	if err != nil {
		h.c.t.Fatal(err)
	}
	th := &thief{c: h.c, boot: boot}
	th.holder.Set(cred)
	return th
}

// conn connects the thief to a manager.
func (th *thief) conn(m *host) *grpc.ClientConn {
	cc, err := rpc.Dial(m.port(), rpc.ClientTLS(&th.holder, rpc.Peer{}), rpc.WithDialer(th.c.net.stack("10.0.0.97").dial)...)
	if err != nil {
		th.c.t.Fatal(err)
	}
	th.c.t.Cleanup(func() { _ = cc.Close() })
	return cc
}

// An attempt opens a stream at a manager. The returned function reads from it until the
// stream ends.
type attempt func(ctx context.Context, m *host) (next func() error, err error)

// session opens a node's session.
func (th *thief) session(ctx context.Context, m *host) (func() error, error) {
	s, err := dispatchv1.NewDispatchClient(th.conn(m)).Session(ctx)
	if err != nil {
		return nil, err
	}
	err = s.Send(&dispatchv1.SessionRequest{Heartbeat: 1, Open: &dispatchv1.Open{Session: 1 << 40, Hello: &rpcv1.Hello{Boot: th.boot, FeatureLevel: version.FeatureLevel}}})
	if err == nil || errors.Is(err, io.EOF) { // otherwise the next read returns the reason
		_, err = s.Recv()
	}
	return func() error { _, err := s.Recv(); return err }, err
}

// raft opens a raft stream as the given member.
func (th *thief) raft(from uint64) attempt {
	return func(ctx context.Context, m *host) (func() error, error) {
		s, err := raftv1.NewRaftClient(th.conn(m)).Stream(ctx)
		if err != nil {
			return nil, err
		}
		hello := &rpcv1.Hello{Cluster: m.record().GetId(), History: m.record().GetHistory(), FeatureLevel: version.FeatureLevel}
		if err := s.Send(&raftv1.StreamRequest{Hello: hello, From: from, To: m.raftID()}); err != nil && !errors.Is(err, io.EOF) {
			return nil, err
		} // otherwise the next read returns the reason
		_, err = s.Recv()
		return func() error { _, err := s.Recv(); return err }, err
	}
}

// raftID returns the raft id of the host's manager.
func (h *host) raftID() uint64 { return h.nodes()[h.name].GetManager().GetRaftId() }

// measureRevocation opens a stream at each manager and then calls revoke. It returns the time
// until all streams are closed and no new one can be opened. Each refusal must name the
// identity as its reason, and not a busy manager.
func (c *cluster) measureRevocation(what string, open attempt, revoke func() error, managers ...*host) time.Duration {
	t := c.t
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	ends := make(chan error, len(managers))
	for _, m := range managers {
		next, err := open(ctx, m)
		if err != nil {
			t.Fatalf("%s: open a stream at %s before the revocation: %v", what, m.name, err)
		}
		go func() {
			for {
				if err := next(); err != nil {
					ends <- err
					return
				}
			}
		}()
	}
	began := time.Now()
	if err := revoke(); err != nil {
		t.Fatalf("%s: %v", what, err)
	}
	for range managers {
		select {
		case err := <-ends:
			// A stream whose handler waits for an event ends with its connection.
			if !denied(err) && !errdefs.IsUnavailable(err) {
				t.Errorf("%s: a stream ended with %v, want refused", what, err)
			}
		case <-time.After(revocationLimit):
			t.Fatalf("%s: a stream is still open after %v", what, time.Since(began))
		}
	}
	cut := time.Since(began)
	for _, m := range managers {
		if _, err := open(ctx, m); !denied(err) {
			t.Errorf("%s: open a stream at %s after the revocation: %v, want refused", what, m.name, err)
		}
	}
	if all := time.Since(began); all > revocationLimit {
		t.Errorf("%s: the revocation took effect after %v, want at most %v", what, all, revocationLimit)
	}
	return cut
}

func denied(err error) bool { return errdefs.IsPermissionDenied(err) || errdefs.IsUnauthorized(err) }

// TestRevocationTakesEffectWithinASecond runs in virtual time, so the limit is
// exact.
func TestRevocationTakesEffectWithinASecond(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		ws := c.workers(2, ms[0])
		ms[0].ready(5)
		report := func(what string, took time.Duration) {
			t.Logf("%s: streams closed on three managers after %v", what, took)
		}

		gone := ws[0].thief()
		ws[0].kill()
		report("node rm", c.measureRevocation("node rm", gone.session, func() error {
			_, err := ms[1].control().RemoveNode(t.Context(), &controlv1.RemoveNodeRequest{RequestId: requestID(), Ref: ws[0].id.String(), Force: true})
			return err
		}, ms...))

		void := ws[1].thief()
		ws[1].kill()
		report("node update --revoke", c.measureRevocation("node update --revoke", void.session, func() error {
			_, err := ms[2].control().UpdateNode(t.Context(), &controlv1.UpdateNodeRequest{RequestId: requestID(), Ref: ws[1].id.String(), Revoke: true})
			return err
		}, ms...))

		who := ms[0].user("alice", asViewer, 0)
		ms[0].mustCreate("web")
		watch := func(ctx context.Context, m *host) (func() error, error) {
			cc := c.dialAsUser(m, who)
			t.Cleanup(func() { _ = cc.Close() })
			s, err := controlv1.NewControlClient(cc).WatchService(ctx, &controlv1.WatchServiceRequest{Ref: "web"})
			if err == nil {
				_, err = s.Recv()
			}
			return func() error { _, err := s.Recv(); return err }, err
		}
		report("user rm", c.measureRevocation("user rm", watch, func() error {
			_, err := ms[1].control().RemoveUser(t.Context(), &controlv1.RemoveUserRequest{RequestId: requestID(), Ref: "alice"})
			return err
		}, ms...))
	})
}

// TestCopiedKeyOfDemotedManagerIsRefused uses keys that were copied while
// the node was a manager. The node's own host is off.
func TestCopiedKeyOfDemotedManagerIsRefused(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		ms[0].ready(3)
		copied, member := ms[2].thief(), ms[2].raftID()
		ms[2].kill()
		left := ms[:2]
		began := time.Now()
		took := c.measureRevocation("node demote", copied.raft(member), func() error { return ms[0].update(ms[2], asWorker, 0) }, left...)
		t.Logf("node demote: raft streams closed on the two other managers after %v", took)
		if n := len(c.log.since(began, "stream cancelled")); n < len(left) {
			t.Errorf("%d streams were closed, want one on each manager", n)
		}
		ctx, stop := c.within(10 * time.Second)
		defer stop()
		for _, m := range left {
			cc := copied.conn(m)
			relay, err := dispatchv1.NewDispatchClient(cc).Relay(ctx)
			if err == nil {
				_, err = relay.Recv()
			}
			if !denied(err) {
				t.Errorf("Relay at %s: %v, want refused", m.name, err)
			}
			if _, err := controlv1.NewControlClient(cc).ListNodes(ctx, &controlv1.ListNodesRequest{}); !denied(err) {
				t.Errorf("ListNodes at %s: %v, want refused", m.name, err)
			}
			if _, err := raftv1.NewMembersClient(cc).Join(ctx, &raftv1.JoinRequest{RaftId: member, Address: ms[2].port()}); !denied(err) {
				t.Errorf("Join at %s: %v, want refused", m.name, err)
			}
		}
		// The copy has the rights of any worker.
		if _, err := copied.session(ctx, ms[0]); err != nil {
			t.Errorf("session as a worker: %v, want success", err)
		}
	})
}

// TestARevocationHoldsAfterALongPowerOff checks that the managers accept each other with
// certificates that expired during the power failure, but refuse the revoked node. Every
// manager must refuse it a session and a new certificate from its start on.
func TestARevocationHoldsAfterALongPowerOff(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		w := c.workers(1, ms[0])[0]
		ms[0].ready(4)
		void := w.thief()
		w.kill()
		if _, err := ms[0].control().UpdateNode(t.Context(), &controlv1.UpdateNodeRequest{RequestId: requestID(), Ref: w.id.String(), Revoke: true}); err != nil {
			t.Fatal(err)
		}
		for _, m := range ms {
			m.kill()
		}
		time.Sleep(8 * 24 * time.Hour) // a manager's certificate lives for 7 days
		for _, m := range ms {
			m.start()
		}
		key, err := ca.NewKey()
		if err != nil {
			t.Fatal(err)
		}
		csr, err := ca.NewCSR(key)
		if err != nil {
			t.Fatal(err)
		}
		ctx, stop := c.within(5 * time.Minute)
		defer stop()
		for began := time.Now(); time.Since(began) < time.Minute; time.Sleep(15 * time.Second) { // a certificate has few connections
			for _, m := range ms {
				if _, err := void.session(ctx, m); err == nil {
					t.Fatalf("%s accepted a session of the revoked node after %v", m.name, time.Since(began))
				}
				if got, err := cav1.NewAuthorityClient(void.conn(m)).Renew(ctx, &cav1.RenewRequest{Csr: csr}); err == nil && got.GetIssued() != nil {
					t.Fatalf("%s issued a certificate to the revoked node after %v", m.name, time.Since(began))
				}
			}
		}
		for _, m := range ms {
			if _, err := void.session(ctx, m); !denied(err) {
				t.Errorf("session at %s after all managers have restarted: %v, want denied", m.name, err)
			}
		}
	})
}

// TestManagerOutOfContactAcceptsNoNewSessions tests a manager that cannot know
// of the revocation (see "Quorum contact" in ordering-rules.md). It learns of the
// revocation with the quorum's first message.
func TestManagerOutOfContactAcceptsNoNewSessions(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		w := c.workers(1, ms[0])[0]
		ms[0].ready(4)
		gone, far := w.thief(), ms[2]
		w.kill()
		ctx, stop := c.within(10 * time.Minute)
		defer stop()
		next, err := gone.session(ctx, far)
		if err != nil {
			t.Fatal(err)
		}
		ended := make(chan error, 1)
		go func() {
			for {
				if err := next(); err != nil {
					ended <- err
					return
				}
			}
		}()
		for _, m := range ms[:2] {
			c.net.split(far.addr, m.addr, true)
		}
		time.Sleep(3 * time.Second) // until then, the quorum's last message is at most two seconds old
		if _, err := ms[0].control().RemoveNode(ctx, &controlv1.RemoveNodeRequest{RequestId: requestID(), Ref: w.id.String(), Force: true}); err != nil {
			t.Fatal(err)
		}
		if _, err := gone.session(ctx, far); !errdefs.IsUnavailable(err) {
			t.Errorf("new session at a manager out of contact: %v, want unavailable", err)
		}
		time.Sleep(time.Minute)
		select {
		case err := <-ended:
			t.Errorf("the open session ended with %v, want it open", err)
		default:
		}
		for _, m := range ms[:2] {
			c.net.split(far.addr, m.addr, false)
		}
		c.until(30*time.Second, "the manager in contact with the quorum", func() bool { return !far.info().GetOutOfContact() })
		began := time.Now()
		select {
		case err := <-ended:
			if !denied(err) {
				t.Errorf("the open session ended with %v, want refused", err)
			}
		case <-time.After(revocationLimit):
			t.Errorf("the session is still open %v after the manager is in contact again", time.Since(began))
		}
		if _, err := gone.session(ctx, far); !denied(err) {
			t.Errorf("new session: %v, want refused", err)
		}
	})
}
