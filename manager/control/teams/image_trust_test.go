package teams_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
	"pgregory.net/rapid"

	"github.com/skep-project/skep/internal/imagetrust"
	"github.com/skep-project/skep/internal/imagetrust/imagetrusttest"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// registries have an image for each tag, without signatures.
type registries struct {
	// failure answers each question. hangs is true if none gets an answer.
	failure error
	hangs   bool
	asked   int
}

func pinned(tagged string) string { return tagged + "@" + digest.FromString(tagged).String() }

func (r *registries) ask(ctx context.Context) error {
	if r.asked++; r.hangs {
		<-ctx.Done()
		return ctx.Err()
	}
	return r.failure
}

// useRegistries replaces the server, as a change of the leader does.
func (w *world) useRegistries(r *registries) {
	cfg := w.Config(w.volumes.Call)
	cfg.ResolveImage = func(ctx context.Context, image string, _ *modelv1.RegistryAuth) (string, error) {
		if err := r.ask(ctx); err != nil {
			return "", err
		}
		return pinned(image), nil
	}
	cfg.FindImage = func(ctx context.Context, _ reference.Canonical, _ *modelv1.RegistryAuth, _ bool) ([]imagetrust.Signature, error) {
		return nil, r.ask(ctx)
	}
	s, err := control.New(cfg)
	w.must(s, err)
	w.Server, w.API = s, s
}

func (w *world) changeTrust(change string, args ...any) (*controlv1.UpdateImageTrustResponse, error) {
	return w.UpdateImageTrust(w.Ctx(), parse(w.T, &controlv1.UpdateImageTrustRequest{}, fmt.Sprintf(change, args...)))
}

// enforceShop lets services have only the images below example.com/shop.
func (w *world) enforceShop() *registries {
	r := &registries{}
	w.useRegistries(r)
	w.must(w.changeTrust(`add {pattern: "example.com/shop/*"}`))
	w.must(w.changeTrust("enforce: true"))
	return r
}

func withImage(image string) string { return fmt.Sprintf("template {container {image: %q}}", image) }

func toImage(image string) func(*controlv1.UpdateServiceRequest) {
	return func(r *controlv1.UpdateServiceRequest) { r.Template.Container.Image = image }
}

func rollBack(r *controlv1.UpdateServiceRequest) { r.Spec, r.Template, r.Rollback = nil, nil, true }

func TestThePreviousReleaseMustHaveATrustedImage(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		w.enforceShop()
		w.must(w.changeTrust(`add {pattern: "example.com/old/*"}`))
		w.must(w.service(w.Server, "web", withImage("example.com/old/web:1")))
		w.run()
		w.must(nil, w.Update("web", toImage("example.com/shop/web:2")))
		w.run()
		w.must(nil, w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.Template.Force++ }))
		w.run()
		w.must(w.changeTrust(`remove {pattern: "example.com/old/*"}`))
		w.WantRefusal(w.Update("web", rollBack), errdefs.IsFailedPrecondition, "no rule allows it", "ctl image trust add example.com/old/web")
		w.must(w.changeTrust(`add {pattern: "example.com/old/*"}`))
		if w.must(nil, w.Update("web", rollBack)); w.imageOf("web") != pinned("example.com/old/web:1") {
			w.Errorf("the service has %s, want its first image", w.imageOf("web"))
		}
	})
}

func (w *world) imageOf(service string) string {
	return w.View(service).GetTemplate().GetContainer().GetImage()
}

func TestATeamFollowsTheModeOfTheSwarm(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	r := w.enforceShop()
	w.must(w.team("shop", ""))
	_, err := w.service(w.as("shop"), "shop_a", withImage("example.org/web:1"))
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "no rule allows it", "ctl image trust add example.org/web")
	_, err = w.as("shop").ResolveImage(w.Ctx(), &controlv1.ResolveImageRequest{Image: "example.org/web:1"})
	checked, _ := w.as("shop").CheckImages(w.Ctx(), parse(t, &controlv1.CheckImagesRequest{}, `image: "example.org/web:1"`))
	if err == nil || len(checked.GetVerdicts()) != 1 || checked.GetVerdicts()[0].GetTrusted() || r.asked > 0 {
		t.Errorf("got %v and %v after %d questions to a registry without a rule, want refusals without any", err, checked, r.asked)
	}
	w.must(w.changeTrust("enforce: false"))
	resp, err := w.service(w.as("shop"), "shop_a", withImage("example.org/web:1"))
	if w.must(resp, err); !strings.Contains(strings.Join(resp.GetWarnings(), ""), "is not trusted: no rule allows it") {
		t.Errorf("warnings %q, want one about the image", resp.GetWarnings())
	}
}

func TestOnlyANewImageNeedsTheRegistry(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		w.enforceShop()
		w.must(w.service(w.Server, "web", withImage("example.com/shop/web:1")))
		w.must(nil, w.Update("web", toImage("example.com/shop/web:2")))
		away := &registries{hangs: true}
		w.useRegistries(away)
		w.must(nil, w.Update("web", rollBack))
		w.must(nil, w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.Template.Container.Env = []string{"A=1"} }))
		if w.run(); away.asked > 0 || len(w.nodesOf("web")) != 1 || w.imageOf("web") != pinned("example.com/shop/web:1") {
			w.Errorf("%s runs on %v after %d questions, want the first image with its digest without any", w.imageOf("web"), w.nodesOf("web"), away.asked)
		}
		w.must(nil, w.Update("web", toImage("example.com/shop/web:1"))) // a client that sends its own settings again
		began, next := time.Now(), pinned("example.com/shop/web:3")
		w.WantRefusal(w.Update("web", toImage(next)), errdefs.IsFailedPrecondition, "registry example.com has not answered within 10s", "ctl image trust add example.com/shop/web@sha256:")
		if took := time.Since(began); took > 10*time.Second {
			w.Errorf("the refusal took %v, want at most 10 s", took)
		}
		w.must(w.changeTrust("add {pattern: %q}", next))
		w.must(nil, w.Update("web", toImage(next)))
	})
}

func TestRulesStopNoTaskAndAProofReplacesNone(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		w.useRegistries(&registries{})
		w.must(w.service(w.Server, "web", withImage(pinned("example.com/shop/web:1"))))
		w.run()
		w.must(w.changeTrust(`add {pattern: "example.com/shop/*"}`))
		_, err := w.changeTrust("enforce: true")
		w.WantRefusal(err, errdefs.IsFailedPrecondition, "web", "ctl image trust check")
		w.must(w.CheckImages(w.Ctx(), parse(w.T, &controlv1.CheckImagesRequest{}, `service: "web"`)))
		w.must(w.changeTrust("enforce: true"))
		w.must(w.changeTrust(`add {pattern: "alpine"}`))
		w.must(w.changeTrust(`remove {pattern: "example.com/shop/*"} force: true`))
		w.must(nil, w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.Spec.GetReplicated().Replicas = 3 }))
		if w.run(); len(w.nodesOf("web")) != 3 || w.View("web").GetService().GetTarget() != 1 {
			w.Errorf("got %v, want 3 tasks of the first revision", w.View("web"))
		}
	})
}

func TestRulesThatWarnChangeNoImage(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.enforceShop()
	w.must(w.changeTrust("enforce: false"))
	if w.must(w.service(w.Server, "web", withImage("example.com/shop/web:dev"))); w.imageOf("web") != "example.com/shop/web:dev" {
		t.Errorf("the image is %s, want the tag of the request", w.imageOf("web"))
	}
}

// failTasks lets the next n tasks of a revision fail.
func (w *world) failTasks(revision uint64, n int) {
	for range 10 {
		w.Settle(func(t *store.Task) *modelv1.TaskStatus {
			if t.Revision != revision || t.Desired != taskstate.Running || n == 0 {
				return &modelv1.TaskStatus{State: taskstate.Running}
			}
			n--
			return &modelv1.TaskStatus{State: taskstate.Failed}
		})
		w.Pass(6 * time.Second)
	}
}

func TestAChangeThatDoesNotDoWhatItSeemsToGetsAWarning(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.enforceShop()
	key, err := imagetrust.DecodeKey(imagetrusttest.Key(t, "p256"))
	w.must(key, err)
	w.must(w.UpdateImageTrust(w.Ctx(), &controlv1.UpdateImageTrustRequest{RequestId: swarmtest.NewRequestID(), Change: &controlv1.UpdateImageTrustRequest_Add{
		Add: &modelv1.ImageRule{Pattern: "example.com/shop/eu/*", Signers: []*modelv1.ImageSigner{{Name: "eu.pub", PublicKey: key}}},
	}}))
	for _, tt := range [][2]string{{"add", "keeps its signers: eu.pub"}, {"remove", "now need no signature, because rule example.com/shop/* applies"}} {
		resp, err := w.changeTrust(`%s {pattern: "example.com/shop/eu/*"}`, tt[0])
		if w.must(resp, err); !strings.Contains(strings.Join(resp.GetWarnings(), ""), tt[1]) {
			t.Errorf("%s: warnings %q, want %q", tt[0], resp.GetWarnings(), tt[1])
		}
	}
}

func TestTheImageOfAnAutomaticRollbackCountsAsOneOfItsService(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		w.enforceShop()
		w.must(w.changeTrust(`add {pattern: "example.com/old/*"}`))
		w.must(w.service(w.Server, "web", withImage("example.com/old/web:1")))
		w.run()
		w.must(nil, w.Update("web", toImage("example.com/shop/web:2")))
		w.failTasks(2, 1) // the update pauses, and the next task runs
		_, err := w.changeTrust(`remove {pattern: "example.com/old/*"}`)
		w.WantRefusal(err, errdefs.IsFailedPrecondition, "web", "--force")
	})
}

func TestARuleThatEndsDuringARequestNoLongerCounts(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	r := w.enforceShop()
	w.must(w.changeTrust(`add {pattern: "alpine"}`))
	w.beforeNextCommit(func() { w.must(w.changeTrust(`remove {pattern: "example.com/shop/*"}`)) })
	w.useRegistries(r)
	_, err := w.service(w.Server, "web", withImage("example.com/shop/web:1"))
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "no rule allows it", "ctl image trust add")
}

func TestNoRequestGivesAServiceAnUntrustedImage(t *testing.T) {
	t.Parallel()
	repositories := rapid.SampledFrom([]string{"example.com/shop/web", "example.com/shop/api", "example.org/web"})
	images := rapid.Custom(func(rt *rapid.T) string {
		tagged := repositories.Draw(rt, "repository") + rapid.SampledFrom([]string{":1", ":2"}).Draw(rt, "tag")
		return rapid.SampledFrom([]string{tagged, pinned(tagged)}).Draw(rt, "image")
	})
	rapid.Check(t, func(rt *rapid.T) {
		w, r := newWorld(t), &registries{}
		w.useRegistries(r)
		w.must(w.service(w.Server, "web", withImage(images.Draw(rt, "first"))))
		update := func(change func(*controlv1.UpdateServiceRequest)) {
			before := w.imageOf("web")
			_ = w.Update("web", change) // only its result counts
			trust, after := w.Snapshot().Cluster().GetImageTrust(), w.imageOf("web")
			image, _ := reference.ParseNormalizedNamed(after)
			v := imagetrust.Judge(trust, image, w.Snapshot().Service(swarmtest.ID(w.View("web").GetService().GetId())).GetImageProofs())
			if trust.GetEnforce() && after != before && (v.Fault != imagetrust.Trusted || !strings.Contains(after, "@")) {
				rt.Fatalf("%s has replaced %s: %s", after, before, v.Reason)
			}
		}
		rt.Repeat(map[string]func(*rapid.T){
			"update":   func(rt *rapid.T) { update(toImage(images.Draw(rt, "image"))) },
			"rollback": func(*rapid.T) { update(rollBack) },
			"rule": func(rt *rapid.T) {
				_, _ = w.changeTrust("%s {pattern: %q} force: true", rapid.SampledFrom([]string{"add", "remove"}).Draw(rt, "change"), repositories.Draw(rt, "pattern"))
			},
			"mode": func(rt *rapid.T) {
				_, _ = w.changeTrust("enforce: %v force: true", rapid.IntRange(0, 3).Draw(rt, "mode") > 0)
			},
			"registry": func(rt *rapid.T) { r.failure = rapid.SampledFrom([]error{nil, errors.New("away")}).Draw(rt, "failure") },
		})
	})
}
