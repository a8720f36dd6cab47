package control

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const supplierRole = modelv1.UserRole_USER_ROLE_SUPPLIER

func (w *world) createSupplier(role modelv1.UserRole, names ...string) (*modelv1.User, error) {
	_, csr := w.newKeyAndCSR()
	resp, err := w.CreateUser(w.Ctx(), &controlv1.CreateUserRequest{RequestId: newRequestID(), Name: "sync", Role: role, Secrets: names, Csr: csr})
	return resp.GetIssued().GetUser(), err
}

// newSupplierWorld returns a swarm, and the context for the calls of a supplier.
func newSupplierWorld(t *testing.T, names ...string) (*world, context.Context) {
	t.Helper()
	w := newFileWorld(t)
	u, err := w.createSupplier(supplierRole, names...)
	if err != nil {
		t.Fatal(err)
	}
	return w, rpc.WithCaller(t.Context(), rpc.Caller{Kind: rpc.User, User: "sync", UserRole: supplierRole, UserIdentity: ca.UserIdentity{User: id.Of(u.GetId())}})
}

func (w *world) rotateIfChanged(ctx context.Context, ref, data string) (*controlv1.RotateSecretResponse, error) {
	return w.RotateSecret(ctx, &controlv1.RotateSecretRequest{RequestId: newRequestID(), Ref: ref, Data: []byte(data), IfChanged: true})
}

func TestASupplierNeedsUpToTwentyExactNames(t *testing.T) {
	t.Parallel()
	w, _ := newSupplierWorld(t, "key")
	for names, want := range map[string]string{"": "0 secrets", strings.Repeat("a ", 21): "want 1 to 20", "db-*": `name "db-*"`} {
		if _, err := w.createSupplier(supplierRole, strings.Fields(names)...); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("secrets %q: %v, want %q", names, err, want)
		}
	}
	_, err := w.createSupplier(modelv1.UserRole_USER_ROLE_OPERATOR, "key")
	w.WantRefusal(err, errdefs.IsInvalidArgument, "only a supplier", "")
}

func TestASupplierCannotRotateATemplate(t *testing.T) {
	t.Parallel()
	w, supplier := newSupplierWorld(t, "key")
	if _, err := w.CreateSecret(w.Ctx(), &controlv1.CreateSecretRequest{RequestId: newRequestID(), Spec: &modelv1.FileSpec{Name: "key", TemplateDriver: "golang"}, Data: []byte("a")}); err != nil {
		t.Fatal(err)
	}
	_, err := w.rotateIfChanged(supplier, "key", `{{secret "other"}}`)
	w.WantRefusal(err, errdefs.IsPermissionDenied, "it is a template", "supply a plain secret")
}

func TestASupplierCannotCompareWhileARotationIsRefused(t *testing.T) {
	t.Parallel()
	w, supplier := newSupplierWorld(t, "key")
	w.secret("key", "one")
	service := w.serviceWith("hidden", withSecrets("key"))
	next := w.rotate("two")
	for _, why := range []string{"another rotation is in progress", "the update of a service that uses it waits"} {
		for _, guess := range []string{"one", "two", "three"} {
			_, err := w.rotateIfChanged(supplier, "key", guess)
			w.WantRefusal(err, errdefs.IsFailedPrecondition, why, "try again later")
		}
		if resp, err := w.rotateIfChanged(w.Ctx(), "key", "two"); !resp.GetUnchanged() || id.Of(resp.GetId()) != next || len(resp.GetUsers()) != 1 {
			t.Errorf("an operator gets %v, %v; want the newest version unchanged, with its service", resp, err)
		}
		w.endUpdate(service, updateCompleted)
		w.endUpdate(service, updatePaused)
	}
}

func TestTheLimitsOfATeamApplyToItsSupplier(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, supplier := newSupplierWorld(t, "shop_key")
		spec := &modelv1.TeamSpec{Name: "shop", ChangesPerSecond: 1, Limits: &modelv1.TeamAmounts{FileBytes: proto.Int64(10)}}
		if _, err := w.CreateTeam(w.Ctx(), &controlv1.CreateTeamRequest{RequestId: newRequestID(), Spec: spec}); err != nil {
			t.Fatal(err)
		}
		w.secret("shop_key", "one")
		_, err := w.rotateIfChanged(supplier, "shop_key", strings.Repeat("a", 30))
		w.WantRefusal(err, errdefs.IsPermissionDenied, "than twice", "ctl team update")
		start := time.Now()
		for n := range 40 {
			if _, err := w.rotateIfChanged(supplier, "shop_key", fmt.Sprint("v", n)); err != nil {
				t.Fatal(err)
			}
			w.continueRotations()
		}
		if took := time.Since(start); took < 10*time.Second {
			t.Errorf("40 rotations took %v of virtual time, want a second for each one after 30", took)
		}
	})
}

// beyondKey describes what a supplier of the secret key must not change.
func (w *world) beyondKey() string {
	snap, all := w.snapshot(), []any{}
	for f := range snap.Files(secrets.kind) {
		if f.GetSpec().GetName() != "key" {
			all = append(all, f)
		}
	}
	for svc := range snap.Services() {
		template := proto.CloneOf(snap.Revision(id.Of(svc.GetId()), svc.GetTarget()).GetTemplate())
		for _, r := range template.GetSecrets() {
			if r.GetName() == "key" {
				r.File = nil
			}
		}
		all = append(all, svc.GetSpec(), template)
	}
	for u := range snap.Users() {
		all = append(all, u)
	}
	return fmt.Sprint(all, snap.Cluster())
}

// TestASupplierChangesAndSeesOnlyItsSecrets makes random calls while updates complete and fail. Package rpc tests that the
// role reaches no other method with a secret or a service.
func TestASupplierChangesAndSeesOnlyItsSecrets(t *testing.T) {
	t.Parallel()
	for seed := range uint64(10) {
		random := rand.New(rand.NewPCG(seed, 0))
		w, supplier := newSupplierWorld(t, "key", "HIDDEN")
		own, other := w.secret("key", "0"), w.secret("hidden", "0")
		services := []id.ID{w.serviceWith("hidden-a", withSecrets("key", "hidden")), w.serviceWith("hidden-b", withSecrets("key"))}
		refs := []string{"key", "key", "key", "key", "key", "hidden", "HIDDEN", "KEY", "", own.String(), other.String(), other.Short()}
		fixed := w.beyondKey()
		for step := range 150 {
			w.checkSupplierCalls(supplier, refs[random.IntN(len(refs))], fmt.Sprint(random.IntN(3)))
			w.continueRotations()
			switch x := services[random.IntN(2)]; w.snapshot().Service(x).GetUpdate().GetState() {
			case modelv1.UpdateState_UPDATE_STATE_UPDATING:
				w.endUpdate(x, []modelv1.UpdateState{updateCompleted, updateCompleted, updatePaused}[random.IntN(3)])
			case modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED:
				w.endUpdate(x, rollbackCompleted)
			}
			if got := w.beyondKey(); got != fixed || t.Failed() {
				t.Fatalf("seed %d, step %d: state %s, want %s", seed, step, got, fixed)
			}
		}
	}
}

// checkSupplierCalls reads a rotation and requests one, as a supplier of the secret key.
func (w *world) checkSupplierCalls(supplier context.Context, ref, data string) {
	before := w.snapshot()
	state, readErr := w.GetSecretRotation(supplier, &controlv1.GetSecretRotationRequest{Ref: ref})
	resp, err := w.rotateIfChanged(supplier, ref, data)
	if wrote := w.snapshot().Index() != before.Index(); wrote != (err == nil && !resp.GetUnchanged()) {
		w.Errorf("%q: answer %v, %v, and written: %v", ref, resp, err, wrote)
	}
	if ref != "key" {
		w.WantRefusal(readErr, errdefs.IsNotFound, "secret "+ref+" not found", "a supplier finds only")
		w.WantRefusal(err, errdefs.IsNotFound, "secret "+ref+" not found", "a supplier finds only")
		return
	}
	if seen := fmt.Sprint(state, resp, err, rpc.HintOf(err)); strings.Contains(seen, "hidden") || strings.Contains(seen, "user:") {
		w.Errorf("the supplier sees %s", seen)
	}
	named := before.File(id.Of(state.GetId()))
	if (err != nil) != filespec.IsRotating(named) || err == nil && resp.GetUnchanged() != (string(named.GetData()) == data) {
		w.Errorf("data %s for %v: %v, %v", data, named, resp, err)
	}
}
