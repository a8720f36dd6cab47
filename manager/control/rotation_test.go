package control

import (
	"log/slog"
	"maps"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	updateCompleted   = modelv1.UpdateState_UPDATE_STATE_COMPLETED
	updatePaused      = modelv1.UpdateState_UPDATE_STATE_PAUSED
	rollbackCompleted = modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED
)

// rotate starts a rotation of the secret key and runs the steps that are possible at once.
func (w *world) rotate(data string) id.ID {
	w.Helper()
	resp, err := w.RotateSecret(w.Ctx(), &controlv1.RotateSecretRequest{RequestId: newRequestID(), Ref: "key", Data: []byte(data)})
	if err != nil {
		w.Fatal(err)
	}
	w.continueRotations()
	return id.Of(resp.GetId())
}

func (w *world) continueRotations() {
	w.Helper()
	if err := RotateSecrets(w.Context(), w.DB, slog.New(slog.DiscardHandler)); err != nil {
		w.Fatal(err)
	}
}

// endUpdate ends the update of a service as the reconcile loop does, and continues the rotations.
func (w *world) endUpdate(service id.ID, state modelv1.UpdateState) {
	w.Helper()
	svc := proto.CloneOf(w.snapshot().Service(service))
	svc.Update.State, svc.Update.Message = state, "task 7 failed"
	if state != updatePaused {
		svc.Current = svc.GetTarget()
	}
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: svc}})
	w.continueRotations()
}

// wantSecret checks the id of the secret key, and which one a service should run with.
func (w *world) wantSecret(named id.ID, service id.ID, used id.ID) {
	w.Helper()
	snap := w.snapshot()
	if x, _ := snap.Holder(store.ClaimSecretName, "key"); x != named {
		w.Errorf("the name belongs to %s, want %s", x, named)
	}
	if !service.IsZero() && !refersTo(snap.Revision(service, snap.Service(service).GetTarget()).GetTemplate().GetSecrets(), used) {
		w.Errorf("service %s does not use %s", snap.Service(service).GetSpec().GetName(), used)
	}
}

func TestTheNameMovesAfterAllServicesHaveTheNextVersion(t *testing.T) {
	t.Parallel()
	w := newFileWorld(t)
	first := w.secret("key", "one")
	a, b := w.serviceWith("a", withSecrets("key")), w.serviceWith("b", withSecrets("key"))
	second := w.rotate("two")
	w.wantSecret(first, a, second)
	w.wantSecret(first, b, second)
	_, err := w.RotateSecret(w.Ctx(), &controlv1.RotateSecretRequest{RequestId: newRequestID(), Ref: "key", Data: []byte("three")})
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "secret key is being rotated", "try again after the rotation")
	_, err = w.removeSecret("key")
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "secret key is being rotated", "ctl secret inspect --pretty key")
	w.endUpdate(a, updateCompleted)
	w.wantSecret(first, a, second)
	if list, err := w.ListSecrets(w.Ctx(), &controlv1.ListSecretsRequest{}); err != nil || len(list.GetSecrets()) != 1 || id.Of(list.GetSecrets()[0].GetId()) != first || len(list.GetUsers()) != 2 {
		t.Errorf("list during the rotation: %v, %v; want only the former version with two services", list, err)
	}
	w.endUpdate(b, updateCompleted)
	w.wantSecret(second, b, second)
	snap := w.snapshot()
	if f := snap.File(second); string(f.GetData()) != "two" || f.GetNumber() != 2 || len(f.GetReplaces()) > 0 {
		t.Errorf("next version %v, want number 2", f)
	}
	if f := snap.File(first); !f.GetRemoving() || string(f.GetData()) != "one" {
		t.Errorf("former version %v, want it kept for a rollback", f)
	}
	w.rotate("three")
	w.endUpdate(a, updateCompleted)
	w.endUpdate(b, updateCompleted)
	if f := w.snapshot().File(first); f != nil {
		t.Errorf("%v after another rotation, want it deleted", f)
	}
}

func TestAFormerVersionAnswersByItsIDWhileARollbackNeedsIt(t *testing.T) {
	t.Parallel()
	w := newFileWorld(t)
	first := w.secret("key", "one")
	a := w.serviceWith("a", withSecrets("key"))
	second := w.rotate("two")
	w.endUpdate(a, updateCompleted)
	for ref, want := range map[string]id.ID{"key": second, second.String(): second, first.String(): first} {
		if resp, err := w.GetSecret(w.Ctx(), &controlv1.GetSecretRequest{Ref: ref}); err != nil || id.Of(resp.GetSecret().GetId()) != want || resp.GetSecret().GetSpec().GetName() != "key" {
			t.Errorf("secret %s: %v, %v; want the version %s", ref, resp, err, want)
		}
	}
	w.rotate("three")
	w.endUpdate(a, updateCompleted)
	_, err := w.GetSecret(w.Ctx(), &controlv1.GetSecretRequest{Ref: first.String()})
	w.WantRefusal(err, errdefs.IsNotFound, "not found", "ctl secret ls")
}

func TestAFailedUpdateReturnsAllServicesToTheFormerVersion(t *testing.T) {
	t.Parallel()
	w := newFileWorld(t)
	first := w.secret("key", "one")
	a, b := w.serviceWith("a", withSecrets("key")), w.serviceWith("b", withSecrets("key"))
	second := w.rotate("two")
	w.endUpdate(a, updateCompleted)
	w.endUpdate(b, updatePaused)
	for _, x := range []id.ID{a, b} {
		w.wantSecret(first, x, first)
		if svc := w.snapshot().Service(x); svc.GetTarget() != 1 || svc.GetPrevious() != 0 {
			t.Errorf("service %v, want it back at its first revision, without one for a rollback", svc)
		}
	}
	w.endUpdate(a, rollbackCompleted)
	if w.snapshot().File(second) == nil {
		t.Error("the next version was deleted before all services are back")
	}
	w.endUpdate(b, rollbackCompleted)
	w.wantSecret(first, a, first)
	if f := w.snapshot().File(second); f != nil {
		t.Errorf("%v after the failed rotation, want it deleted", f)
	}
	resp, err := w.GetSecret(w.Ctx(), &controlv1.GetSecretRequest{Ref: "key"})
	if r := resp.GetSecret().GetRotation(); err != nil || r.GetState() != modelv1.FileRotationState_FILE_ROTATION_STATE_FAILED || r.GetMessage() != "service b: task 7 failed" || r.GetBy() != "user:uid:0" || r.GetEndedAt() == 0 {
		t.Errorf("rotation %v, %v; want it failed with the reason", r, err)
	}
	w.rotate("three") // another attempt is possible
}

// TestAFailedRotationKeepsOtherChanges changes a service during a rotation.
func TestAFailedRotationKeepsOtherChanges(t *testing.T) {
	t.Parallel()
	w := newFileWorld(t)
	first := w.secret("key", "one")
	a, b := w.serviceWith("a", withSecrets("key")), w.serviceWith("b", withSecrets("key"))
	w.rotate("two")
	w.endUpdate(a, updateCompleted)
	if err := w.Update("a", func(req *controlv1.UpdateServiceRequest) { req.Template.Container.Dir = "/srv" }); err != nil {
		t.Fatal(err)
	}
	w.endUpdate(a, updateCompleted)
	w.endUpdate(b, updatePaused)
	w.wantSecret(first, a, first)
	snap := w.snapshot()
	svc := snap.Service(a)
	if dir := snap.Revision(a, svc.GetTarget()).GetTemplate().GetContainer().GetDir(); dir != "/srv" || svc.GetPrevious() != 0 {
		t.Errorf("service %v works in %q, want /srv and no way back to the failed version", svc, dir)
	}
}

func TestAServiceWithAnOlderVersionGetsTheNextVersion(t *testing.T) {
	t.Parallel()
	w := newFileWorld(t)
	first := w.secret("key", "one")
	a := w.serviceWith("a", withSecrets("key"))
	second := w.rotate("wrong")
	w.endUpdate(a, updateCompleted)
	w.undoRotation(a)
	w.wantSecret(second, a, first)
	if _, err := w.removeSecret("key"); !errdefs.IsFailedPrecondition(err) || !strings.Contains(err.Error(), "in use by service a") {
		t.Errorf("removal while a service uses the first version: %v", err)
	}
	if resp, err := w.GetSecret(w.Ctx(), &controlv1.GetSecretRequest{Ref: "key"}); err != nil || len(resp.GetUsers()) != 1 || resp.GetUsers()[0].GetNumber() != 1 {
		t.Errorf("users %v, %v; want service a with version 1", resp.GetUsers(), err)
	}
	third := w.rotate("right")
	w.wantSecret(second, a, third)
}

func TestARotationChangesOnlyWhatItMust(t *testing.T) {
	t.Parallel()
	w := newFileWorld(t)
	first := w.secret("key", "one")
	other := w.serviceWith("other", withSecrets())
	req := swarmtest.Backup(nil)
	req.Template = withSecrets("key")
	job := w.Create(req)
	runs := len(w.snapshot().Service(job).GetJob().GetRuns())
	if _, err := w.UpdateSecret(w.Ctx(), &controlv1.UpdateSecretRequest{RequestId: newRequestID(), Ref: "key", Version: w.snapshot().File(first).GetMeta().GetVersion(),
		Spec: &modelv1.FileSpec{Labels: map[string]string{"tier": "web"}}}); err != nil {
		t.Fatal(err)
	}
	second := w.rotate("two")
	w.wantSecret(second, job, second) // a job has no updates to wait for
	if n := len(w.snapshot().Service(job).GetJob().GetRuns()); n != runs {
		t.Errorf("the job has %d runs after the rotation, want %d", n, runs)
	}
	if svc := w.snapshot().Service(other); svc.GetTarget() != 1 {
		t.Errorf("service %v was updated, want it unchanged", svc)
	}
	if f := w.snapshot().File(second); f.GetSpec().GetLabels()["tier"] != "web" {
		t.Errorf("the next version has the labels %v, want those of the former one", f.GetSpec().GetLabels())
	}
}

func TestRotationsThatCannotStart(t *testing.T) {
	t.Parallel()
	w := newFileWorld(t)
	w.secret("key", "one")
	a := w.serviceWith("a", withSecrets("key"))
	try := func(ref, data string) error {
		_, err := w.RotateSecret(w.Ctx(), &controlv1.RotateSecretRequest{RequestId: newRequestID(), Ref: ref, Data: []byte(data)})
		return err
	}
	w.WantRefusal(try("keys", "two"), errdefs.IsNotFound, "secret keys not found", "ctl secret ls")
	w.WantRefusal(try("key", ""), errdefs.IsInvalidArgument, "the data is empty", "")
	if err := try("key", strings.Repeat("hunter2", filespec.MaxSecretBytes/7+1)); !errdefs.IsInvalidArgument(err) || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("too much data: %v", err)
	}
	tpl := withSecrets("key")
	tpl.Force = 1
	w.replaceTemplate(a, tpl)
	w.endUpdate(a, updatePaused)
	w.WantRefusal(try("key", "two"), errdefs.IsFailedPrecondition, "the update of service a, which uses it, is paused", "ctl service rollback a")
}

func TestARotationStopsATaskOnlyWhenItsSuccessorIsPrepared(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := readyWorld(t)
		first := w.secret("key", "one")
		a := w.serviceWith("a", withSecrets("key"))
		w.Settle(nil)
		second := w.rotate("two")
		for _, step := range []struct{ old, next taskstate.State }{
			{taskstate.Running, taskstate.Preparing},
			{taskstate.Shutdown, taskstate.Ready},
			{taskstate.Shutdown, taskstate.Running},
		} {
			w.Settle(func(*store.Task) *modelv1.TaskStatus { return &modelv1.TaskStatus{State: step.next} })
			snap, got := w.snapshot(), map[id.ID]taskstate.State{}
			for task := range snap.TasksByService(a) {
				got[id.Of(snap.Revision(a, task.Revision).GetTemplate().GetSecrets()[0].GetFile())] = task.Observed
			}
			if want := (map[id.ID]taskstate.State{first: step.old, second: step.next}); !maps.Equal(got, want) {
				t.Fatalf("tasks by the version of their secret: %v, want %v", got, want)
			}
		}
	})
}

func TestTheNextVersionCanBeComparedButNotChanged(t *testing.T) {
	t.Parallel()
	w := newFileWorld(t)
	w.secret("key", "one")
	w.serviceWith("a", withSecrets("key"))
	next := w.rotate("two")
	update := func(data string, labels map[string]string) error {
		_, err := w.UpdateSecret(w.Ctx(), &controlv1.UpdateSecretRequest{
			RequestId: newRequestID(), Ref: next.String(), Version: w.snapshot().File(next).GetMeta().GetVersion(), Spec: &modelv1.FileSpec{Labels: labels}, SameData: []byte(data),
		})
		return err
	}
	if err := update("two", nil); err != nil {
		t.Errorf("the same data: %v", err)
	}
	w.WantRefusal(update("one", nil), errdefs.IsInvalidArgument, "its data differs", "ctl secret rotate")
	w.WantRefusal(update("two", map[string]string{"a": "b"}), errdefs.IsFailedPrecondition, "is being rotated", "try again")
}
