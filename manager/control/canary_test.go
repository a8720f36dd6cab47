package control

import (
	"cmp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// inCanaryWorld runs f in a swarm in which three tasks of web run with the secret key.
func inCanaryWorld(t *testing.T, f func(*world)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		node := proto.CloneOf(w.Snapshot().Node(swarmtest.Num(1)))
		node.Description.WireguardKey = []byte("key")
		w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: node.GetId(), Description: node.GetDescription(), Status: node.GetStatus()}}})
		w.secret("key", "one")
		w.ThreeWebs(func(r *controlv1.CreateServiceRequest) { r.Template.Secrets = []*modelv1.FileReference{{Name: "key"}} })
		w.wantRevisions(nil, 1, 1, 1)
		f(w)
	})
}

func canaryOf(image string, n uint64) func(*controlv1.UpdateServiceRequest) {
	return func(r *controlv1.UpdateServiceRequest) { r.Template.Container.Image, r.Canaries = image, n }
}

func asRollback(r *controlv1.UpdateServiceRequest) { r.Rollback = true }

func (w *world) promoteWeb(revision, to uint64) error {
	_, err := w.PromoteService(w.Ctx(), &controlv1.PromoteServiceRequest{RequestId: newRequestID(), Ref: "web", Revision: revision, Canaries: to})
	return err
}

// wantRevisions checks the revision of each slot, a minute after a request with the result err.
func (w *world) wantRevisions(err error, want ...uint64) {
	w.Helper()
	for range 10 {
		w.Settle(nil)
		w.Pass(6 * time.Second)
	}
	got := make([]uint64, len(want))
	for t := range w.Snapshot().Tasks() {
		if !t.Terminal() {
			got[t.Slot-1] = t.Revision
		}
	}
	if err != nil || !slices.Equal(got, want) {
		w.Fatalf("got the revisions %v and the error %v, want %v", got, err, want)
	}
}

func TestOnlyAPromotionCompletesAnUpdateWithCanaries(t *testing.T) {
	inCanaryWorld(t, func(w *world) {
		w.wantRevisions(w.Update("web", canaryOf("web:2", 1)), 2, 1, 1)
		w.WantCommand("ctl service promote web", "1 of 3 tasks run the new revision")
		if isUpdating(w.Snapshot()) {
			w.Error("a canary that waits stops the automatic balancing of other services")
		}
		w.wantRevisions(w.Update("web", canaryOf("web:2", 1)), 2, 1, 1)
		w.wantRevisions(w.Update("web", canaryOf("web:2", 0)), 2, 1, 1)
		w.wantRevisions(w.Update("web", canaryOf("web:3", 0)), 3, 1, 1)
		w.wantRevisions(w.Update("web", asRollback), 1, 1, 1)
		w.wantRevisions(w.Update("web", asRollback), 3, 1, 1)
		w.wantRevisions(w.promoteWeb(3, 2), 3, 3, 1)
		req := &controlv1.PromoteServiceRequest{RequestId: newRequestID(), Ref: "web", Revision: 3}
		for range 2 {
			_, err := w.PromoteService(w.Ctx(), req)
			w.wantRevisions(err, 3, 3, 3)
		}
		w.wantRevisions(w.Update("web", canaryOf("web:3", 1)), 3, 3, 3)
		w.wantRevisions(w.Update("web", canaryOf("web:4", 2)), 4, 4, 3)
		w.wantRevisions(w.Update("web", canaryOf("web:3", 1)), 3, 3, 3)
		w.wantRevisions(w.Update("web", canaryOf("web:5", 0)), 5, 5, 5)
	})
}

func TestAPromotionNeedsTheCanariesThatTheCallerHasSeenPass(t *testing.T) {
	inCanaryWorld(t, func(w *world) {
		w.WantRefusal(w.promoteWeb(1, 0), errdefs.IsFailedPrecondition, "has no canary", "ctl explain web")
		err := w.Update("web", canaryOf("web:2", 1))
		w.WantRefusal(w.promoteWeb(2, 0), errdefs.IsFailedPrecondition, "not passed", "")
		w.wantRevisions(err, 2, 1, 1)
		w.WantRefusal(w.promoteWeb(1, 0), errdefs.IsFailedPrecondition, "revision 2, not 1", "")
		w.WantRefusal(w.promoteWeb(2, 1), errdefs.IsInvalidArgument, "want more canaries", "")
		w.WantRefusal(w.promoteWeb(2, maxCanaries+1), errdefs.IsInvalidArgument, "at most", "")
		w.WantRefusal(cmp.Or(w.promoteWeb(2, 2), w.promoteWeb(2, 0)), errdefs.IsFailedPrecondition, "not passed", "")
		w.Settle(swarmtest.Ends(taskstate.Failed, "exit 1"))
		w.WantRefusal(w.promoteWeb(2, 0), errdefs.IsFailedPrecondition, "paused", "")
	})
}

func TestCanariesThatCannotWorkAreRefused(t *testing.T) {
	inCanaryWorld(t, func(w *world) {
		w.wantRevisions(w.Update("web", canaryOf("web:2", 2)), 2, 2, 1)
		w.WantRefusal(w.Update("web", canaryOf("web:3", 1)), errdefs.IsFailedPrecondition, "from 2 to 1", "rollback")
		w.WantRefusal(w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.Rollback, r.Canaries = true, 2 }), errdefs.IsInvalidArgument, "a rollback", "")
		w.WantRefusal(w.Update("web", func(r *controlv1.UpdateServiceRequest) {
			r.Template.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "db{{.Task.Slot}}", Target: "/db", VolumeOptions: map[string]string{"pin": "true"}}}
		}), errdefs.IsFailedPrecondition, "cannot pin volume db", "without a canary")
		w.WantRefusal(cmp.Or(w.promoteWeb(2, 0), w.Update("web", canaryOf("web:3", 1))), errdefs.IsFailedPrecondition, "before the last update", "ctl explain web")
		for _, spec := range []*modelv1.ServiceSpec{
			{Name: "global", Mode: &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}},
			{Name: "job", Mode: &modelv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &modelv1.ReplicatedJob{Completions: 1}}},
		} {
			w.ThreeWebs(func(r *controlv1.CreateServiceRequest) { r.Spec = spec })
			w.WantRefusal(w.Update(spec.GetName(), canaryOf("web:2", 1)), errdefs.IsInvalidArgument, "jobs and global services", "")
		}
	})
}

func TestCanariesAndRotationsExcludeEachOther(t *testing.T) {
	inCanaryWorld(t, func(w *world) {
		rotate := func() error {
			_, err := w.RotateSecret(w.Ctx(), &controlv1.RotateSecretRequest{RequestId: newRequestID(), Ref: "key", Data: []byte("two")})
			return err
		}
		w.wantRevisions(w.Update("web", canaryOf("web:2", 1)), 2, 1, 1)
		w.WantRefusal(rotate(), errdefs.IsFailedPrecondition, "has a canary", "ctl service promote web")
		w.wantRevisions(w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.Template.Secrets = nil }), 3, 1, 1)
		w.WantRefusal(rotate(), errdefs.IsFailedPrecondition, "has a canary", "")
		w.wantRevisions(w.Update("web", asRollback), 1, 1, 1)
		err := rotate()
		w.WantRefusal(w.Update("web", canaryOf("web:2", 1)), errdefs.IsFailedPrecondition, "secret key is being rotated", "after the rotation")
		w.WantRefusal(w.Update("web", asRollback), errdefs.IsFailedPrecondition, "secret key is being rotated", "")
		w.continueRotations()
		w.wantRevisions(err, 4, 4, 4)
	})
}

func TestAPreviewAndWarningsShowWhatCanariesLimit(t *testing.T) {
	inCanaryWorld(t, func(w *world) {
		req := w.Edit("web", canaryOf("web:2", 1)).GetUpdateService()
		req.RequestId, req.Version, req.Spec.Update.Parallelism = newRequestID(), w.View("web").GetService().GetMeta().GetVersion(), 0
		preview, err := w.PreviewService(w.Ctx(), &controlv1.PreviewServiceRequest{Update: req})
		if got := preview.GetEffects(); len(got) != 1 || !strings.HasPrefix(got[0].GetText(), "web.1 stops") {
			w.Errorf("got the effects %v and the error %v, want only a stop of web.1", got, err)
		}
		w.Network("back")
		req.Canaries, req.Spec.Labels, req.Spec.Ports = 3, map[string]string{"a": "b"}, []*modelv1.PublishedPort{{Published: 80, Target: 80}}
		req.Spec.EndpointMode = modelv1.EndpointMode_ENDPOINT_MODE_DNSRR
		req.NetworksAdd = []*controlv1.NetworkRef{{Ref: "back", Aliases: []string{"www"}}}
		resp, err := w.UpdateService(w.Ctx(), req)
		for _, want := range []string{"the labels of", "the published ports of", "the aliases of", "the endpoint mode of", "each task of service web is a canary"} {
			if !strings.Contains(strings.Join(resp.GetWarnings(), "; "), want) {
				w.Errorf("got the warnings %q and the error %v, want %q", resp.GetWarnings(), err, want)
			}
		}
	})
}

func TestOnlyTheUpdateOfTheCanariesCountsAsPromoted(t *testing.T) {
	inCanaryWorld(t, func(w *world) {
		wantPromoted := func(err error, want bool) {
			w.Helper()
			w.Settle(nil)
			if got := rollout.Of(w.View("web").GetService()); err != nil || got.Promoted != want {
				w.Fatalf("got %+v and the error %v, want Promoted %v", got, err, want)
			}
		}
		w.wantRevisions(w.Update("web", canaryOf("web:2", 1)), 2, 1, 1)
		wantPromoted(nil, false)
		wantPromoted(w.promoteWeb(2, 0), true)
		wantPromoted(w.Update("web", asRollback), false)
		wantPromoted(w.Update("web", canaryOf("web:3", 0)), false)
	})
}
