package control

import (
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

func (w *world) tryRollback(previousRelease bool) (*controlv1.UpdateServiceResponse, error) {
	return w.UpdateService(w.Ctx(), &controlv1.UpdateServiceRequest{RequestId: newRequestID(), Ref: "web", Rollback: true, PreviousRelease: previousRelease})
}

// completeRollback rolls the service web back, and returns the warnings.
func (w *world) completeRollback(previousRelease bool) string {
	w.Helper()
	resp, err := w.tryRollback(previousRelease)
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

func TestAPlainRollbackAfterARotationRestoresTheDataAndSaysSo(t *testing.T) {
	t.Parallel()
	const advice = "to return to revision 1 with image "
	w, web := newReleaseWorld(t)
	w.rotateFor(web, "two")
	if got := w.completeRollback(false); !strings.Contains(got, "was the rotation of secret key") || !strings.Contains(got, advice) {
		t.Errorf("warnings %q, want the rotation and %q", got, advice)
	}
	w.wantRelease("v2 one")
	if got := w.completeRollback(false); got != "" {
		t.Errorf("the rollback to the current data warns: %s", got)
	}
	w.wantRelease("v2 two")
}

func TestAPlainRollbackOfAReleaseWarnsOnlyOfOlderData(t *testing.T) {
	t.Parallel()
	w, web := newReleaseWorld(t)
	if got := w.completeRollback(false); got != "" {
		t.Errorf("warnings %q, want none", got)
	}
	w.deploy(web, release("v3"))
	w.rotate("two")
	if got := w.completeRollback(false); !strings.Contains(got, "service web uses an older version of secret key") {
		t.Errorf("warnings %q, want the older version", got)
	}
	w.wantRelease("v1 one")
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
		"after a plain rollback of the rotation": {func(w *world, web id.ID) { w.rotateFor(web, "two"); w.completeRollback(false) }, "v1 two"},
		"after a failed rotation": {func(w *world, web id.ID) {
			w.rotate("wrong")
			w.endUpdate(web, updatePaused)
			w.endUpdate(web, rollbackCompleted)
			_, err := w.tryRollback(false)
			w.WantRefusal(err, errdefs.IsFailedPrecondition, "does not have a previous revision", "--previous-release web")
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
		"after an update that only reorders and renews the secrets": {func(w *world, web id.ID) {
			w.secret("other", "x")
			w.deploy(web, release("v3", "key", "other"))
			w.rotateFor(web, "two")
			w.completeRollback(false)
			w.deploy(web, release("v3", "other", "key"))
		}, "v2 two"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, web := newReleaseWorld(t)
			c.history(w, web)
			image := w.View("web").GetTemplate().GetContainer().GetImage()
			if got := w.completeRollback(true); !strings.HasPrefix(got, "service web returns to revision ") || !strings.HasSuffix(got, image) {
				t.Errorf("warnings %q, want only the revision and its image", got)
			}
			w.wantRelease(c.want)
		})
	}
}

func TestThePreviousReleaseIsNeverOneThatARollbackHasLeft(t *testing.T) {
	t.Parallel()
	for name, rollBack := range map[string]func(w *world, web id.ID){
		"a plain rollback":     func(w *world, _ id.ID) { w.completeRollback(false) },
		"a completed rollback": func(w *world, _ id.ID) { w.completeRollback(true) },
		"a rollback in progress, after a rotation": func(w *world, web id.ID) {
			w.rotateFor(web, "one, renewed")
			if _, err := w.tryRollback(true); err != nil {
				w.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, web := newReleaseWorld(t)
			rollBack(w, web)
			_, err := w.tryRollback(true)
			w.WantRefusal(err, errdefs.IsFailedPrecondition, "was already rolled back from revision", "ctl service ps web")
			if dir := w.View("web").GetTemplate().GetContainer().GetDir(); dir != "/v1" {
				t.Errorf("service web runs %s, want /v1", dir)
			}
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
		w.completeRollback(true)
		w.wantRelease("v1 data 2")
	})
}

func TestThePreviousReleaseIsRefusedWithTheReason(t *testing.T) {
	t.Parallel()
	refused := func(w *world, text, hint string) {
		w.Helper()
		_, err := w.tryRollback(true)
		w.WantRefusal(err, func(err error) bool { return errdefs.IsFailedPrecondition(err) || errdefs.IsInvalidArgument(err) }, text, hint)
	}
	t.Run("for a rotation that an earlier version has stored", func(t *testing.T) {
		t.Parallel()
		w, web := newReleaseWorld(t)
		w.rotateFor(web, "two")
		svc := proto.CloneOf(w.snapshot().Service(web))
		svc.PreviousRelease = 0
		w.Do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: svc}})
		refused(w, "do not have a previous release", "ctl service update")
		w.wantRelease("v2 two")
	})
	t.Run("during a rotation", func(t *testing.T) {
		t.Parallel()
		w, _ := newReleaseWorld(t)
		w.rotate("two")
		refused(w, "secret key is being rotated", "try again after the rotation")
	})
	t.Run("until a removed secret exists again", func(t *testing.T) {
		t.Parallel()
		w, web := newReleaseWorld(t)
		w.deploy(web, release("v3"))
		if _, err := w.removeSecret("key"); err != nil {
			t.Fatal(err)
		}
		refused(w, "needs secret key, which was removed", "ctl secret create key FILE")
		w.secret("key", "again")
		w.completeRollback(true)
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
		w.completeRollback(true)
		w.rotateFor(web, "two")
		refused(w, "do not have a previous release", "ctl service update")
	})
	t.Run("without a rollback", func(t *testing.T) {
		t.Parallel()
		w, _ := newReleaseWorld(t)
		err := w.Update("web", func(req *controlv1.UpdateServiceRequest) { req.PreviousRelease = true })
		w.WantRefusal(err, errdefs.IsInvalidArgument, "only a rollback", "")
	})
}

func TestARotationDoesNotKeepAReleaseThatWasRolledBack(t *testing.T) {
	t.Parallel()
	for _, previousRelease := range []bool{false, true} {
		w, web := newReleaseWorld(t)
		if previousRelease {
			w.rotateFor(web, "two")
		}
		w.completeRollback(previousRelease)
		w.rotateFor(web, "three")
		_, err := w.tryRollback(true)
		w.WantRefusal(err, errdefs.IsFailedPrecondition, "do not have a previous release", "ctl service update")
	}
}

func TestAnUpdateDuringARollbackFallsBackToTheEarlierRelease(t *testing.T) {
	t.Parallel()
	for _, previousRelease := range []bool{false, true} {
		w, web := newReleaseWorld(t)
		if previousRelease {
			w.rotateFor(web, "two")
		} else { // the second plain rollback leads forward, to v2
			w.completeRollback(false)
		}
		if _, err := w.tryRollback(previousRelease); err != nil {
			t.Fatal(err)
		}
		w.replaceTemplate(web, release("v3", "key"))
		snap := w.snapshot()
		if got := snap.Revision(web, snap.Service(web).GetPrevious()).GetTemplate().GetContainer().GetDir(); got != "/v1" {
			t.Errorf("previous release %t: a failed update returns to %s, want /v1", previousRelease, got)
		}
	}
}

func TestTheRollbackOfACanaryToTheCurrentDataReplacesAllTasks(t *testing.T) {
	t.Parallel()
	w, web := newReleaseWorld(t)
	w.rotateFor(web, "two")
	w.completeRollback(false)
	if err := w.Update("web", func(req *controlv1.UpdateServiceRequest) { req.Template.Container.Dir, req.Canaries = "/v3", 1 }); err != nil {
		t.Fatal(err)
	}
	if _, err := w.tryRollback(true); err != nil {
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
	w.completeRollback(true)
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
		for _, c := range swarmcheck.Run(w.snapshot(), nil, nil) {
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
	w.completeRollback(false)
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
