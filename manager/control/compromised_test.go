package control

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestACompromisedManagerIsDemotedAndJoinTokensAreDisabled(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3)
	secret, err := w.CreateToken(w.Ctx(), tokenRequest(9))
	if err != nil {
		t.Fatal(err)
	}
	req := &controlv1.CondemnNodeRequest{RequestId: newRequestID(), Ref: "dev02"}
	first, err := w.CondemnNode(w.Ctx(), req)
	if err != nil || first.GetJoined() || len(first.GetWarnings()) != 1 || !strings.Contains(first.GetWarnings()[0], "two managers") {
		t.Fatalf("first request: got %v, error %v; want a warning about two managers", first, err)
	}
	if again, err := w.CondemnNode(w.Ctx(), req); err != nil || again.GetJoined() {
		t.Errorf("retry: got %v, error %v; want the first answer", again, err)
	}
	if got := w.snapshot().Node(num(2)).GetSpec().GetRole(); got != worker {
		t.Errorf("desired role of dev02 = %v, want worker", got)
	}
	if other, err := w.ReportCompromised("dev02", false); err != nil || !other.GetJoined() {
		t.Errorf("second request: got %v, error %v; want joined", other, err)
	}
	for name, call := range map[string]func() error{
		"get": func() error {
			_, err := w.GetJoinToken(w.Ctx(), &controlv1.GetJoinTokenRequest{Role: worker})
			return err
		},
		"rotate": func() error {
			_, err := w.RotateJoinToken(w.Ctx(), &controlv1.RotateJoinTokenRequest{RequestId: newRequestID(), Role: worker})
			return err
		},
		"create": func() error { _, err := w.CreateToken(w.Ctx(), tokenRequest(8)); return err },
	} {
		if err := call(); !errdefs.IsFailedPrecondition(err) || !strings.Contains(err.Error(), "node dev02 may be compromised") {
			t.Errorf("%s a token: got error %v, want FailedPrecondition with the name of the manager", name, err)
		}
	}
	// A change of the settings must not create a token.
	if _, err := w.UpdateCluster(w.Ctx(), &controlv1.UpdateClusterRequest{RequestId: newRequestID(), Spec: &modelv1.ClusterSpec{TaskHistory: 9}}); err != nil || len(w.snapshot().Cluster().GetWorkerToken()) > 0 {
		t.Errorf("a change of the settings created a join token, or failed with %v", err)
	}
	_, err = w.UpdateNode(w.Ctx(), &controlv1.UpdateNodeRequest{RequestId: newRequestID(), Ref: "dev02", Role: manager.Enum()})
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "node dev02 may be compromised", "ctl swarm ca")
	_, err = w.AbortRootRotation(w.Ctx(), &controlv1.AbortRootRotationRequest{RequestId: newRequestID()})
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "the rotation of the root CA cannot be aborted: node dev02 may be compromised", "ctl swarm ca --rotate")
	x := id.Of(secret.GetToken().GetId())
	if _, err := w.DB.Update(t.Context(), nil, func(tx *store.Tx) error { return RevokeToken(tx, x, "because") }); err != nil {
		t.Fatal(err)
	}
	if k := w.snapshot().Token(x); k.GetEndReason() != "because" || k.GetEnd() != modelv1.TokenEnd_TOKEN_END_REVOKED {
		t.Errorf("revoked token = %v, want end reason \"because\"", k)
	}
}

func TestWarningsAndErrorsForCompromisedNodes(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3)
	w.Node(4, worker)
	if r, err := w.ReportCompromised("dev04", true); err != nil || len(r.GetWarnings()) != 1 || !strings.Contains(r.GetWarnings()[0], "only if it was a manager before") {
		t.Errorf("a worker: got %v, error %v; want one warning", r, err)
	}
	_, err := w.ReportCompromised("dev09", false)
	w.WantRefusal(err, errdefs.IsNotFound, "dev09", "")
	_, err = w.CondemnNode(w.Ctx(), &controlv1.CondemnNodeRequest{RequestId: newRequestID(), Ref: "dev02", Deadline: int64(time.Second)})
	w.WantRefusal(err, errdefs.IsInvalidArgument, "deadline 1s: want 1m0s", "")
	w.Group.QuorumErr = errors.New("1 of 2 managers is reachable")
	_, err = w.ReportCompromised("dev02", false)
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "loss of quorum: 1 of 2 managers is reachable", "promote another node")
	w.Group.QuorumErr = nil
	// A second request can remove a node that is already demoted.
	c := w.snapshot().Cluster()
	c.Condemnation.Step = modelv1.CondemnationStep_CONDEMNATION_STEP_ROOT
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: c}})
	if r, err := w.ReportCompromised("dev04", true); err != nil || !r.GetJoined() || w.snapshot().Node(num(4)) != nil {
		t.Errorf("remove a demoted node: got %v, error %v; want it deleted", r, err)
	}
	if r, err := w.ReportCompromised("dev04", true); err != nil || !r.GetJoined() {
		t.Errorf("remove a deleted node: got %v, error %v; want joined", r, err)
	}
	alone := newWorld(t, 1)
	_, err = alone.ReportCompromised("dev01", false)
	alone.WantRefusal(err, errdefs.IsFailedPrecondition, "the last manager", "ctl node promote NODE")
}

// asRotator returns the context of a caller with the role rotator.
func asRotator(ctx context.Context) context.Context {
	return rpc.WithCaller(ctx, rpc.Caller{Kind: rpc.User, User: "job", UserRole: modelv1.UserRole_USER_ROLE_ROTATOR, SocketNode: num(1)})
}

func TestARotatorCanOnlyRotate(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3)
	ctx := asRotator(t.Context())
	for _, role := range []modelv1.Role{worker, manager} {
		before := w.snapshot().Cluster()
		r, err := w.RotateJoinToken(ctx, &controlv1.RotateJoinTokenRequest{RequestId: newRequestID(), Role: role})
		after := w.snapshot().Cluster()
		if err != nil || r.GetToken() != "" || string(before.GetWorkerToken())+string(before.GetManagerToken()) == string(after.GetWorkerToken())+string(after.GetManagerToken()) {
			t.Errorf("rotate the %v token: got %v, error %v; want a rotation without the token in the answer", role, r, err)
		}
	}
	for want, ask := range map[string]*controlv1.RotateRootRequest{
		"provide a root CA":               {Certificate: []byte("c"), Key: []byte("k")},
		"change the lifetime":             {CertExpiry: int64(24 * time.Hour)},
		"replace the rotation":            {Replace: true},
		"set a deadline of less than 1h0": {Deadline: int64(59 * time.Minute), OnStraggler: modelv1.StragglerPolicy_STRAGGLER_POLICY_QUARANTINE},
	} {
		ask.RequestId = newRequestID()
		_, err := w.RotateRoot(ctx, ask)
		w.WantRefusal(err, errdefs.IsPermissionDenied, want, "ask an admin")
	}
	if w.snapshot().Cluster().GetRoot().GetRotation() != nil {
		t.Fatal("a refused request started a rotation")
	}
	begun, err := w.RotateRoot(ctx, &controlv1.RotateRootRequest{RequestId: newRequestID(), Deadline: int64(time.Hour), OnStraggler: modelv1.StragglerPolicy_STRAGGLER_POLICY_QUARANTINE})
	if err != nil || begun.GetRoot().GetRotation() == nil || begun.GetRoot().GetRotation().GetBy() != "" {
		t.Errorf("start a rotation: got %v, error %v; want a rotation without its initiator", begun, err)
	}
	// A rotator joins a rotation without changing it; an admin can change it.
	ask := &controlv1.RotateRootRequest{Deadline: int64(2 * time.Hour), OnStraggler: modelv1.StragglerPolicy_STRAGGLER_POLICY_QUARANTINE}
	if got := withoutOverrides(ctx, w.snapshot().Cluster(), ask); got.GetDeadline() != 0 || got.GetOnStraggler() != 0 {
		t.Errorf("a rotator that joins a rotation: got %v, want no overrides", got)
	}
	if got := withoutOverrides(w.Ctx(), w.snapshot().Cluster(), ask); got.GetDeadline() == 0 {
		t.Errorf("an admin that joins a rotation: got %v, want the deadline kept", got)
	}
}

func TestNoMinimumKeepsATaskOnACompromisedManager(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3)
	if _, err := w.ReportCompromised("dev02", false); err != nil || !w.snapshot().Node(num(2)).GetLeaveForced() {
		t.Errorf("got %v, %v; want that the tasks are forced to leave", w.snapshot().Node(num(2)), err)
	}
}
