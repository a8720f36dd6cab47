package control

import (
	"context"
	"errors"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/manager/audit"
	"github.com/skep-project/skep/manager/control/events"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/store"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// world is a swarm with the server of its first manager.
type world struct {
	*swarmtest.World
	*Server
}

var num, web, newRequestID = swarmtest.Num, swarmtest.Web, swarmtest.NewRequestID

// emptyWorld returns a manager without state.
func emptyWorld(t *testing.T) *world {
	t.Helper()
	w, buffer := &world{World: swarmtest.New(t)}, &events.Buffer{}
	w.Store.Observe(buffer)
	w.serve(Config{Self: num(1), DB: w.DB, Group: w.Group, Events: buffer, Users: newFakeUserCA(t), Roots: &fakeRootRotator{},
		Managers: func(s *store.Snapshot) *cav1.ManagerList { return &cav1.ManagerList{Index: s.Index()} },
		SignCheckpoint: func(root *modelv1.RootCA, p audit.Purpose, s *audit.Seal) error {
			return s.Sign(p, root.GetCertificates(), sealed.NewSecret(root.GetKey()))
		},
		RecordUse: func(context.Context, rpc.Caller, *logv1.AuditEvent) error { return nil }})
	return w
}

// serve replaces the server.
func (w *world) serve(cfg Config) {
	w.Helper()
	s, err := New(cfg)
	if err != nil {
		w.Fatal(err)
	}
	w.Server, w.API = s, s
}

// setCallNode replaces the server by one whose agents answer with call.
func (w *world) setCallNode(call swarmtest.Call) {
	w.Helper()
	cfg := w.cfg
	cfg.CallNode = call
	w.serve(cfg)
}

// newWorld returns a swarm with the given number of managers, see [swarmtest.World.Init].
func newWorld(t *testing.T, managers byte) *world {
	t.Helper()
	return newWorldWith(t, managers, false)
}

func newWorldWith(t *testing.T, managers byte, fips bool) *world {
	t.Helper()
	w := emptyWorld(t)
	w.Init(managers, w.cfg.Users.(*fakeUserCA).Roots().DER(), fips)
	return w
}

func TestAConfigWithoutAFieldIsRefused(t *testing.T) {
	t.Parallel()
	if _, err := New(Config{}); err == nil {
		t.Error("New accepted an empty Config")
	}
}

func TestAChangeNeedsACallerAndARequestID(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	req := web()
	if _, err := w.CreateService(t.Context(), req); err == nil {
		t.Error("a call without a caller created a service")
	}
	req.RequestId = []byte("short")
	if _, err := w.CreateService(w.Ctx(), req); err == nil || !strings.Contains(err.Error(), "want 16") {
		t.Errorf("short request id: got error %v, want one that contains \"want 16\"", err)
	}
}

func TestARetryGetsTheFirstAnswer(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.Node(4, worker)
	w.MarkDown(4, 1)
	req := web()
	x := w.Create(req)
	svc := w.View("web").GetService()
	update := &controlv1.UpdateServiceRequest{RequestId: newRequestID(), Ref: "web", Version: svc.GetMeta().GetVersion(), Spec: svc.GetSpec(),
		Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "alpine:2"}}}
	drain := &controlv1.UpdateNodeRequest{RequestId: newRequestID(), Ref: "dev04", Availability: modelv1.Availability_AVAILABILITY_DRAIN.Enum()}
	rotate := &controlv1.RotateJoinTokenRequest{RequestId: newRequestID(), Role: worker}
	settings := &controlv1.UpdateClusterRequest{RequestId: newRequestID(), Spec: &modelv1.ClusterSpec{TaskHistory: 3}}
	removeNode := &controlv1.RemoveNodeRequest{RequestId: newRequestID(), Ref: "dev04"}
	remove := &controlv1.RemoveServiceRequest{RequestId: newRequestID(), Ref: "web"}
	for _, call := range []func() (proto.Message, error){
		func() (proto.Message, error) { return w.CreateService(w.Ctx(), req) },
		func() (proto.Message, error) { return w.UpdateService(w.Ctx(), update) },
		func() (proto.Message, error) { return w.UpdateNode(w.Ctx(), drain) },
		func() (proto.Message, error) { return w.RotateJoinToken(w.Ctx(), rotate) },
		func() (proto.Message, error) { return w.UpdateCluster(w.Ctx(), settings) },
		func() (proto.Message, error) { return w.RemoveNode(w.Ctx(), removeNode) },
		func() (proto.Message, error) { return w.RemoveService(w.Ctx(), remove) },
	} {
		first, err := call()
		if err != nil {
			t.Fatal(err)
		}
		if removal, ok := first.(*controlv1.RemoveNodeResponse); ok {
			removal.Exposure = nil // like warnings, it is not stored with the result; the audit trail has it
		}
		before := w.snapshot().Index()
		again, err := call()
		if err != nil || !proto.Equal(first, again) || w.snapshot().Index() != before {
			t.Errorf("retry: got %v, error %v; want the first answer %v and no write", again, err, first)
		}
	}
	if got := w.View("web").GetService(); id.Of(got.GetId()) != x || got.GetLastRevision() != 2 {
		t.Errorf("service = %v, want the first one at revision 2", got)
	}
	other := web()
	other.RequestId, other.Spec.Name = req.GetRequestId(), "other"
	if _, err := w.CreateService(w.Ctx(), other); err == nil || !strings.Contains(err.Error(), "another request") {
		t.Errorf("one id for two requests: got error %v, want one about another request", err)
	}
}

func TestADemotionIsCheckedAgainAfterAConflict(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3)
	proposed := 0
	w.Raft.Before = func([]byte) error {
		if proposed++; proposed == 1 { // another demotion commits before this one
			w.Group.QuorumErr = errors.New("1 of 1 would remain")
			c := proto.CloneOf(w.snapshot().Cluster())
			return w.Raft.Do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: c}})
		}
		return nil
	}
	_, err := w.UpdateNode(w.Ctx(), &controlv1.UpdateNodeRequest{RequestId: newRequestID(), Ref: "dev02", Role: worker.Enum()})
	if err == nil || !strings.Contains(err.Error(), "loss of quorum") {
		t.Errorf("got error %v, want the quorum checked again after the conflict", err)
	}
	if got := w.snapshot().Node(num(2)).GetSpec().GetRole(); got != manager {
		t.Errorf("desired role = %v, want manager", got)
	}
}

func opPutUser(u *modelv1.User) *logv1.Operation {
	return &logv1.Operation{Op: &logv1.Operation_PutUser{PutUser: u}}
}

func opDeleteTask(x []byte) *logv1.Operation {
	return &logv1.Operation{Op: &logv1.Operation_Delete{Delete: &logv1.Delete{Kind: logv1.Kind_KIND_TASK, Key: x}}}
}
