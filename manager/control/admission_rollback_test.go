package control

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/manager/control/swarmcheck"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// release returns a template whose working directory names the release.
func release(name string, secrets ...string) *modelv1.TaskTemplate {
	t := withSecrets(secrets...)
	t.Container.Dir = "/" + name
	return t
}

// newReleaseWorld returns a swarm in which the service web has had the releases v1 and v2. The secret key has the data "one".
func newReleaseWorld(t *testing.T) (*world, id.ID) {
	t.Helper()
	w := newFileWorld(t)
	w.secret("key", "one")
	web := w.serviceWith("web", release("v1", "key"))
	w.deploy(web, release("v2", "key"))
	return w, web
}

func (w *world) deploy(service id.ID, t *modelv1.TaskTemplate) {
	w.Helper()
	w.replaceTemplate(service, t)
	w.endUpdate(service, updateCompleted)
}

func (w *world) rotateFor(service id.ID, data string) id.ID {
	w.Helper()
	next := w.rotate(data)
	w.endUpdate(service, updateCompleted)
	return next
}

func (w *world) tryRollback() (*controlv1.UpdateServiceResponse, error) {
	return w.UpdateService(w.Ctx(), &controlv1.UpdateServiceRequest{RequestId: newRequestID(), Ref: "web", Rollback: true})
}

// completeRollback rolls the service web back, and returns the warnings.
func (w *world) completeRollback() string {
	w.Helper()
	resp, err := w.tryRollback()
	if err != nil {
		w.Fatal(err)
	}
	if r := rollout.Of(w.View("web").GetService()); r.Kind != rollout.Rollback || !r.InProgress {
		w.Errorf("rollout %+v, want a rollback in progress", r)
	}
	w.endUpdate(id.Of(resp.GetId()), rollbackCompleted)
	return strings.Join(resp.GetWarnings(), "\n")
}

// wantRelease checks the release of the service web, followed by the data of its secrets.
func (w *world) wantRelease(want string) {
	w.Helper()
	t := w.View("web").GetTemplate()
	got := strings.TrimPrefix(t.GetContainer().GetDir(), "/")
	for _, r := range t.GetSecrets() {
		got += " " + string(w.snapshot().File(id.Of(r.GetFile())).GetData())
	}
	if got != want {
		w.Errorf("service web runs %q, want %q", got, want)
	}
}

// undoRotation gives the service the record that the plain rollback of version 0.4 has left after a rotation.
func (w *world) undoRotation(service id.ID) {
	w.Helper()
	svc := proto.CloneOf(w.snapshot().Service(service))
	svc.Current, svc.Target, svc.Previous = svc.GetPrevious(), svc.GetPrevious(), svc.GetTarget()
	svc.Update.State = rollbackCompleted
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: svc}})
}

func TestASecondRollbackUndoesTheFirstAndKeepsEachRotation(t *testing.T) {
	t.Parallel()
	w, web := newReleaseWorld(t)
	w.rotateFor(web, "two")
	for _, want := range []string{"v1 two", "v2 two", "v1 two"} {
		w.completeRollback()
		w.wantRelease(want)
	}
	w.rotateFor(web, "three")
	w.completeRollback()
	w.wantRelease("v2 three")
}

func TestTheFieldThatVersion04SendsDoesNotChangeARollback(t *testing.T) {
	t.Parallel()
	w, web := newReleaseWorld(t)
	w.rotateFor(web, "two")
	if err := w.Update("web", func(req *controlv1.UpdateServiceRequest) { req.Rollback, req.PreviousRelease = true, true }); err != nil {
		t.Fatal(err)
	}
	w.wantRelease("v1 two")
}

func TestARollbackCancelsARotationAndKeepsTheRelease(t *testing.T) {
	t.Parallel()
	for name, progress := range map[string]func(w *world, web id.ID){
		"during the update of the service": func(*world, id.ID) {},
		"during the update of another one": func(w *world, web id.ID) { w.endUpdate(web, updateCompleted) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, web := newReleaseWorld(t)
			other := w.serviceWith("other", withSecrets("key"))
			w.rotate("wrong")
			progress(w, web)
			resp, err := w.tryRollback()
			if err != nil || !strings.Contains(strings.Join(resp.GetWarnings(), "\n"), "cancels the rotation of secret key") {
				t.Fatalf("got %v, %v; want a warning about the rotation", resp, err)
			}
			w.wantRelease("v2 one")
			_, err = w.tryRollback()
			w.WantRefusal(err, errdefs.IsFailedPrecondition, "is already being rolled back", "ctl service ps web")
			w.endUpdate(web, rollbackCompleted)
			w.endUpdate(other, rollbackCompleted)
			if key := w.snapshot().NamedFile(secrets.kind, "key"); key.GetRotation().GetState() != modelv1.FileRotationState_FILE_ROTATION_STATE_FAILED {
				t.Errorf("rotation %v, want a failed one", key.GetRotation())
			}
			w.completeRollback()
			w.wantRelease("v1 one")
		})
	}
}

func TestARollbackCancelsAPausedRestartAndKeepsTheRelease(t *testing.T) {
	t.Parallel()
	w, web := newReleaseWorld(t)
	restarted := release("v2", "key")
	restarted.Force = 1
	w.replaceTemplate(web, restarted)
	w.endUpdate(web, updatePaused)
	w.completeRollback()
	w.wantRelease("v2 one")
}

func TestAFailedUpdateFallsBackToDataThatWasRotatedMeanwhile(t *testing.T) {
	t.Parallel()
	w, web := newReleaseWorld(t)
	w.replaceTemplate(web, release("v3"))
	second := w.rotate("two")
	snap := w.snapshot()
	svc := snap.Service(web)
	if fallback := snap.Revision(web, svc.GetPrevious()).GetTemplate(); svc.GetCurrent() != svc.GetPrevious() || !refersTo(fallback.GetSecrets(), second) {
		t.Errorf("service %v falls back to %v, want the current revision with version 2", svc, fallback)
	}
}

func TestThePreviousReleaseGetsTheCurrentData(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		history func(w *world, web id.ID)
		want    string
	}{
		"without a rotation": {func(*world, id.ID) {}, "v1 one"},
		"after three rotations": {func(w *world, web id.ID) {
			for _, data := range []string{"two", "three", "four"} {
				w.rotateFor(web, data)
			}
		}, "v1 four"},
		"after version 0.4 has undone the rotation": {func(w *world, web id.ID) { w.rotateFor(web, "two"); w.undoRotation(web) }, "v1 two"},
		"after a failed rotation": {func(w *world, web id.ID) {
			w.rotate("wrong")
			w.endUpdate(web, updatePaused)
			w.endUpdate(web, rollbackCompleted)
		}, "v1 one"},
		"after a later release": {func(w *world, web id.ID) {
			w.rotateFor(web, "two")
			w.deploy(web, release("v3", "key"))
			w.rotateFor(web, "three")
		}, "v2 three"},
		"after a forced restart": {func(w *world, web id.ID) {
			w.rotateFor(web, "two")
			restarted := release("v2", "key")
			restarted.Force = 1
			w.deploy(web, restarted)
		}, "v1 two"},
		"after a release that added a secret": {func(w *world, web id.ID) {
			w.secret("other", "x")
			w.deploy(web, release("v3", "key", "other"))
			w.rotateFor(web, "two")
		}, "v2 two"},
		"after a release that removed the secret": {func(w *world, web id.ID) { w.deploy(web, release("v3")); w.rotate("two") }, "v2 two"},
		"after the rotated secret was removed": {func(w *world, web id.ID) {
			w.deploy(web, release("v3"))
			w.rotate("two")
			if _, err := w.removeSecret("key"); err != nil {
				w.Fatal(err)
			}
		}, "v2 two"},
		"after an update that only reorders and renews the secrets": {func(w *world, web id.ID) {
			w.secret("other", "x")
			w.deploy(web, release("v3", "key", "other"))
			w.rotateFor(web, "two")
			w.undoRotation(web)
			w.deploy(web, release("v3", "other", "key"))
		}, "v2 two"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, web := newReleaseWorld(t)
			c.history(w, web)
			shown := cmp.Or(w.View("web").GetRollback().GetTemplate(), w.View("web").GetPreviousTemplate())
			if got := w.completeRollback(); strings.Contains(got, "older") {
				t.Errorf("warnings %q, want none about older data", got)
			}
			if got := w.View("web").GetTemplate(); !proto.Equal(got, shown) {
				t.Errorf("the service has %v, but its view has announced %v", got, shown)
			}
			w.wantRelease(c.want)
		})
	}
}

func TestThePreviousReleaseOutlivesTheHistoryButItsDataDoesNot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := readyWorld(t)
		first := w.secret("key", "one")
		web := w.serviceWith("web", release("v1", "key"))
		w.deploy(web, release("v2", "key"))
		for i := range 3 {
			w.rotateFor(web, fmt.Sprint("data ", i))
		}
		w.Settle(nil)
		if snap := w.snapshot(); snap.Revision(web, 2) != nil || snap.File(first) != nil {
			t.Errorf("revision 2 is %v and the first version is %v, want both deleted", snap.Revision(web, 2), snap.File(first))
		}
		w.completeRollback()
		w.wantRelease("v1 data 2")
	})
}

func TestThePreviousReleaseIsRefusedWithTheReason(t *testing.T) {
	t.Parallel()
	refused := func(w *world, text, hint string) {
		w.Helper()
		_, err := w.tryRollback()
		w.WantRefusal(err, func(err error) bool { return errdefs.IsFailedPrecondition(err) || errdefs.IsInvalidArgument(err) }, text, hint)
	}
	t.Run("for a rotation that an earlier version has stored", func(t *testing.T) {
		t.Parallel()
		w, web := newReleaseWorld(t)
		w.rotateFor(web, "two")
		svc := proto.CloneOf(w.snapshot().Service(web))
		svc.PreviousRelease = 0
		w.Do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: svc}})
		refused(w, "does not have a previous revision", "ctl secret rotate key")
		w.wantRelease("v2 two")
	})
	t.Run("if the service was only rotated", func(t *testing.T) {
		t.Parallel()
		w := newFileWorld(t)
		w.secret("key", "one")
		w.rotateFor(w.serviceWith("web", release("v1", "key")), "two")
		refused(w, "rotations and forced restarts do not count", "rotate again with the right data: ctl secret rotate key FILE")
		w.wantRelease("v1 two")
	})
	t.Run("until a removed secret exists again", func(t *testing.T) {
		t.Parallel()
		w, web := newReleaseWorld(t)
		w.deploy(web, release("v3"))
		restarted := release("v3")
		restarted.Force = 1
		w.deploy(web, restarted)
		if _, err := w.removeSecret("key"); err != nil {
			t.Fatal(err)
		}
		refused(w, "needs secret key, which was removed", "ctl secret create key FILE")
		w.secret("key", "again")
		w.completeRollback()
		w.wantRelease("v2 again")
	})
	t.Run("if its network was removed", func(t *testing.T) {
		t.Parallel()
		w, web := newReleaseWorld(t)
		connected := release("v3", "key")
		connected.Networks = []*modelv1.NetworkMembership{{Network: w.Network("back").Bytes()}}
		w.deploy(web, connected)
		if err := w.Update("web", func(req *controlv1.UpdateServiceRequest) { req.NetworksRm = []string{"back"} }); err != nil {
			t.Fatal(err)
		}
		w.endUpdate(web, updateCompleted)
		w.rotateFor(web, "two")
		if _, err := w.RemoveNetwork(w.Ctx(), &controlv1.RemoveNetworkRequest{RequestId: newRequestID(), Ref: "back"}); err != nil {
			t.Fatal(err)
		}
		refused(w, "needs a network that was removed", "ctl service update")
	})
	t.Run("if it was a canary that was rolled back", func(t *testing.T) {
		t.Parallel()
		w, web := newReleaseWorld(t)
		if err := w.Update("web", func(req *controlv1.UpdateServiceRequest) { req.Template.Container.Dir, req.Canaries = "/v3", 1 }); err != nil {
			t.Fatal(err)
		}
		w.completeRollback()
		w.rotateFor(web, "two")
		refused(w, "does not have a previous revision", "ctl secret rotate key")
	})
}

func TestAnUpdateDuringARollbackFallsBackToTheEarlierRelease(t *testing.T) {
	t.Parallel()
	for _, rotated := range []bool{false, true} {
		w, web := newReleaseWorld(t)
		if rotated {
			w.rotateFor(web, "two")
		} else { // the second rollback leads forward, to v2
			w.completeRollback()
		}
		if _, err := w.tryRollback(); err != nil {
			t.Fatal(err)
		}
		w.replaceTemplate(web, release("v3", "key"))
		snap := w.snapshot()
		if got := snap.Revision(web, snap.Service(web).GetPrevious()).GetTemplate().GetContainer().GetDir(); got != "/v1" {
			t.Errorf("rotated %t: a failed update returns to %s, want /v1", rotated, got)
		}
	}
}

func TestTheRollbackOfACanaryToTheCurrentDataReplacesAllTasks(t *testing.T) {
	t.Parallel()
	w, web := newReleaseWorld(t)
	w.rotateFor(web, "two")
	w.undoRotation(web)
	if err := w.Update("web", func(req *controlv1.UpdateServiceRequest) { req.Template.Container.Dir, req.Canaries = "/v3", 1 }); err != nil {
		t.Fatal(err)
	}
	if _, err := w.tryRollback(); err != nil {
		t.Fatal(err)
	}
	w.wantRelease("v2 two")
	if r := rollout.Of(w.snapshot().Service(web)); r.Canaries != 0 {
		t.Errorf("rollout %+v, want no canaries", r)
	}
}

func TestThePreviousReleaseKeepsTheCredentialsOfItsRegistry(t *testing.T) {
	t.Parallel()
	w, web := newReleaseWorld(t)
	if err := w.Update("web", func(req *controlv1.UpdateServiceRequest) {
		req.Template.Container.Image, req.RegistryAuth = "registry.example/web", &modelv1.RegistryAuth{Registry: "registry.example", Password: []byte("p")}
	}); err != nil {
		t.Fatal(err)
	}
	w.endUpdate(web, updateCompleted)
	w.deploy(web, release("v3", "key"))
	w.rotateFor(web, "two")
	if err := w.Update("web", func(req *controlv1.UpdateServiceRequest) { req.Spec.GetReplicated().Replicas = 2 }); err != nil {
		t.Fatal(err)
	}
	w.completeRollback()
	if authFor(w.snapshot().Service(web), "registry.example/web") == nil {
		t.Error("the service has no credentials for the image of its previous release")
	}
}

func TestAServiceWithOlderDataIsNamedUntilItIsUpdated(t *testing.T) {
	t.Parallel()
	w, supplier := newSupplierWorld(t, "key")
	w.secret("key", "one")
	template := release("v1", "key")
	template.Secrets[0].Target, template.Secrets[0].Mode = "/etc/my key", new(uint32(0o400))
	web := w.serviceWith("web", template)
	second := w.rotateFor(web, "two")
	reports := func() (all []string) {
		before := w.snapshot().Service(web).GetMeta().GetVersion()
		forOperator, err := w.rotateIfChanged(w.Ctx(), "key", "two")
		forSupplier, supplierErr := w.rotateIfChanged(supplier, "key", "two")
		if w.continueRotations(); err != nil || supplierErr != nil || id.Of(forSupplier.GetId()) != second || w.snapshot().Service(web).GetMeta().GetVersion() != before {
			t.Fatalf("rotations with equal data: %v, %v; want no error and no change", err, supplierErr)
		}
		if strings.Contains(forSupplier.String(), "web") {
			t.Errorf("the supplier learns the name of the service: %v", forSupplier)
		}
		all = slices.Concat(forOperator.GetWarnings(), forSupplier.GetWarnings())
		for _, c := range swarmcheck.Run(w.snapshot(), nil, nil, nil) {
			for _, weak := range c.GetWeaknesses() {
				if c.GetName() == "older-versions" {
					all = append(all, fmt.Sprint(weak.GetObject(), ": ", weak.GetDetail(), weak.GetCommands()))
				}
			}
		}
		if answer := w.FormatAnswer("web"); strings.Contains(answer, "older version") {
			all = append(all, answer)
		}
		return all
	}
	if got := reports(); len(got) > 0 {
		t.Errorf("with the current data: %q", got)
	}
	w.undoRotation(web)
	const command = "ctl service update --secret-rm key --secret-add 'source=key,target=/etc/my key,mode=0400' web"
	want := []string{
		"service web uses an older version of secret key",
		"at least one service still uses an older version of secret key",
		"web: it uses an older version of secret key[" + command + "]",
		"web: it uses an older version of secret key\n",
	}
	if got := reports(); !slices.EqualFunc(got, want, strings.Contains) {
		t.Errorf("after the rollback: %q, want %q", got, want)
	}
	w.WantCommand(command, "")
	w.deploy(web, template)
	if got := reports(); len(got) > 0 {
		t.Errorf("after the update: %q", got)
	}
}
