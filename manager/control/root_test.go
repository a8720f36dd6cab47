package control

import (
	"bytes"
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/keys/rootca"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// fakeRootRotator creates roots that are not certificates.
type fakeRootRotator struct{ created, checked int }

func (r *fakeRootRotator) Next(_ context.Context, c *modelv1.Cluster, msg *controlv1.RotateRootRequest) (rootca.Next, error) {
	from, err := rootca.From(c, msg)
	if err != nil || from == nil {
		return rootca.Next{}, err
	}
	r.created++
	return rootca.Next{From: from, To: &modelv1.RootKey{Certificate: []byte("next"), Key: []byte("the next very secret")}, Cross: []byte("cross")}, nil
}

// VerifyExternal simulates a CA that signs for one hour.
func (r *fakeRootRotator) VerifyExternal(_ context.Context, c *modelv1.Cluster, external []*modelv1.ExternalCA) error {
	r.checked += len(external)
	if len(external) > 0 && c.GetSpec().GetCertExpiry() > 0 && time.Duration(c.GetSpec().GetCertExpiry()) < time.Hour {
		return errdefs.ErrInvalidArgument
	}
	return nil
}

func TestASecondRootRotationJoinsTheFirst(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3)
	req := &controlv1.RotateRootRequest{RequestId: newRequestID()}
	first, err := w.RotateRoot(w.Ctx(), req)
	if err != nil || first.GetJoined() || first.GetRoot().GetRotation() == nil {
		t.Fatalf("first request: got %v, error %v; want a new rotation", first, err)
	}
	again, err := w.RotateRoot(w.Ctx(), req)
	if err != nil || again.GetJoined() || !bytes.Equal(again.GetRoot().GetRotation().GetId(), req.GetRequestId()) {
		t.Errorf("retry: got %v, error %v; want the same rotation, not joined", again, err)
	}
	other, err := w.RotateRoot(w.Ctx(), &controlv1.RotateRootRequest{RequestId: newRequestID()})
	if err != nil || !other.GetJoined() || !bytes.Equal(other.GetRoot().GetRotation().GetId(), req.GetRequestId()) {
		t.Errorf("second request: got %v, error %v; want the same rotation, joined", other, err)
	}
	if n := w.cfg.Roots.(*fakeRootRotator).created; n != 1 {
		t.Errorf("%d root CAs were created, want 1", n)
	}
	for range 2 { // the second abort joins the first
		aborted, err := w.AbortRootRotation(w.Ctx(), &controlv1.AbortRootRotationRequest{RequestId: newRequestID()})
		if err != nil || aborted.GetRoot().GetRotation().GetPhase() != modelv1.RootPhase_ROOT_PHASE_BACK {
			t.Errorf("abort: got %v, error %v; want a rotation back to the first root", aborted, err)
		}
	}
	idle := newWorld(t, 1)
	_, err = idle.AbortRootRotation(idle.Ctx(), &controlv1.AbortRootRotationRequest{RequestId: newRequestID()})
	idle.WantRefusal(err, errdefs.IsFailedPrecondition, "no rotation of the root is in progress", "ctl swarm ca")
}

func TestAnswersContainNoRootKey(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	rotated, err := w.RotateRoot(w.Ctx(), &controlv1.RotateRootRequest{RequestId: newRequestID()})
	if err != nil {
		t.Fatal(err)
	}
	shown, err := w.GetCluster(w.Ctx(), &controlv1.GetClusterRequest{})
	if err != nil {
		t.Fatal(err)
	}
	root, err := w.GetRoot(w.Ctx(), &controlv1.GetRootRequest{})
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range []proto.Message{rotated, shown, root} {
		if data, err := proto.Marshal(m); err != nil || bytes.Contains(data, []byte("very secret")) {
			t.Errorf("%T contains the key of a root CA, or failed to encode: %v", m, err)
		}
	}
	if shown.GetCluster().GetRoot().GetRotation().GetTo() == nil {
		t.Error("GetCluster returned no rotation")
	}
}

func TestOnlyAdminsSeeUserNamesInRootAnswers(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: func() *modelv1.Cluster {
		c := proto.CloneOf(w.snapshot().Cluster())
		c.Root.Last = &modelv1.RootRotationEnd{LeftBehind: 2, Stragglers: []*modelv1.RootStraggler{{Node: num(2).Bytes(), Name: "dev02"}, {User: num(9).Bytes(), Name: "alice"}}}
		c.Root.Rotation = &modelv1.RootRotation{Id: newRequestID(), By: "user:alice"}
		return c
	}()}})
	for role, names := range map[modelv1.UserRole]bool{modelv1.UserRole_USER_ROLE_VIEWER: false, modelv1.UserRole_USER_ROLE_ADMIN: true} {
		ctx := rpc.WithCaller(t.Context(), rpc.Caller{Kind: rpc.User, User: "bob", UserRole: role})
		root, err := w.GetRoot(ctx, &controlv1.GetRootRequest{})
		if err != nil {
			t.Fatal(err)
		}
		data, err := proto.Marshal(root)
		if err != nil || bytes.Contains(data, []byte("alice")) != names || !bytes.Contains(data, []byte("dev02")) || root.GetRoot().GetLast().GetLeftBehind() != 2 {
			t.Errorf("GetRoot for role %v = %v (%v), want names of users only for admins", role, root, err)
		}
		shown, err := w.GetCluster(ctx, &controlv1.GetClusterRequest{})
		if err != nil {
			t.Fatal(err)
		}
		if data, err := proto.Marshal(shown); err != nil || bytes.Contains(data, []byte("alice")) {
			t.Errorf("GetCluster returned the name of a user, or failed to encode: %v", err)
		}
	}
	if len(w.snapshot().Cluster().GetRoot().GetLast().GetStragglers()) != 2 {
		t.Error("GetRoot changed the stored stragglers")
	}
}

func TestInvalidRootRotationsAreRefused(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	for name, msg := range map[string]*controlv1.RotateRootRequest{
		"a certificate alone": {Certificate: []byte("x")},
		"a key alone":         {Key: []byte("very secret")},
		"a short expiry":      {CertExpiry: int64(time.Second)},
		"a short deadline":    {Deadline: 1},
		"a long deadline":     {Deadline: int64(1000 * 24 * time.Hour)},
		"another policy":      {OnStraggler: 17},
	} {
		msg.RequestId = newRequestID()
		_, err := w.RotateRoot(w.Ctx(), msg)
		if !errdefs.IsInvalidArgument(err) || bytes.Contains([]byte(err.Error()), []byte("very secret")) {
			t.Errorf("%s: got error %v, want InvalidArgument without the key", name, err)
		}
	}
	if w.snapshot().Cluster().GetRoot().GetRotation() != nil {
		t.Error("an invalid request started a rotation")
	}
}

// rootWatcher collects the messages of WatchRoot.
type rootWatcher struct {
	grpc.ServerStream
	ctx   context.Context //nolint:containedctx // grpc.ServerStream needs it
	views []*controlv1.RootView
}

func (w *rootWatcher) Context() context.Context { return w.ctx }
func (w *rootWatcher) Send(m *controlv1.WatchRootResponse) error {
	w.views = append(w.views, m.GetRoot())
	return nil
}

func TestWatchRootSendsOnlyChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		ctx, stop := context.WithCancel(w.Ctx())
		r := &rootWatcher{ctx: ctx}
		ended := make(chan error, 1)
		go func() { ended <- w.WatchRoot(&controlv1.WatchRootRequest{}, r) }()
		time.Sleep(10 * time.Second)
		if _, err := w.RotateRoot(w.Ctx(), &controlv1.RotateRootRequest{RequestId: newRequestID()}); err != nil {
			t.Fatal(err)
		}
		for range 50 { // a heartbeat causes no message
			w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: num(1).Bytes(), Status: &modelv1.NodeStatus{Session: 1}}}})
			time.Sleep(20 * time.Millisecond)
		}
		stop()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Errorf("WatchRoot = %v, want Canceled", err)
		}
		if len(r.views) != 2 || r.views[0].GetRotation() != nil || r.views[1].GetRotation() == nil {
			t.Errorf("got messages %v, want one before and one after the start of the rotation", r.views)
		}
	})
}
