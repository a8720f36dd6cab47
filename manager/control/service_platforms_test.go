package control

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func webFor(platforms ...string) *controlv1.CreateServiceRequest {
	req := web()
	clusterspec.SetPlatforms(req.GetTemplate(), platforms)
	return req
}

func TestPlatformsBelongToTheImage(t *testing.T) {
	t.Parallel()
	const amd, arm = "linux/amd64", "linux/arm64"
	digest := "@sha256:" + strings.Repeat("1", 64)
	registry := map[string][]string{"same" + digest: {amd, "unknown/unknown"}, "other" + digest: {arm + "/v8"}}
	for name, tt := range map[string]struct {
		stored, image, sent, want string
		revision                  uint64
	}{
		"an unchanged image gains none":     {"", "alpine", amd, "", 1},
		"an unchanged image loses none":     {amd, "alpine", "", amd, 1},
		"another spelling is no change":     {amd, "alpine", "linux/x86_64", amd, 1},
		"a client replaces them":            {amd, "alpine", arm, arm, 2},
		"a new image has its own":           {amd, "new" + digest, arm, arm, 2},
		"a new image has the first ones":    {"", "new" + digest, arm, arm, 2},
		"a new image has none":              {amd, "same" + digest, "", "", 2},
		"the former ones with a tag":        {amd, "same", amd, "", 2},
		"the former ones, confirmed":        {amd, "same" + digest, amd, amd, 2},
		"the former ones, corrected":        {amd, "other" + digest, amd, arm, 2},
		"the former ones, without registry": {amd, "new" + digest, amd, "", 2},
	} {
		w := newWorld(t, 1)
		w.cfg.ImagePlatforms = func(_ context.Context, image string, _ *modelv1.RegistryAuth) ([]string, error) {
			if found := registry[image]; found != nil {
				return found, nil
			}
			return nil, errors.New("connection refused")
		}
		w.Create(webFor(strings.Fields(tt.stored)...))
		err := w.Update("web", func(req *controlv1.UpdateServiceRequest) {
			req.Template.Container.Image = tt.image
			clusterspec.SetPlatforms(req.GetTemplate(), strings.Fields(tt.sent))
		})
		v := w.View("web")
		if got := strings.Join(v.GetTemplate().GetPlacement().GetPlatforms(), " "); err != nil || got != tt.want || v.GetService().GetTarget() != tt.revision {
			t.Errorf("%s: platforms %q in revision %d, error %v; want %q in revision %d", name, got, v.GetService().GetTarget(), err, tt.want, tt.revision)
		}
	}
}

func TestInvalidPlatformsAreRefused(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	for want, platforms := range map[string][]string{
		`platform "arm64": want OS/ARCHITECTURE`: {"arm64"},
		"65 platforms: at most 64":               slices.Repeat([]string{"linux/arm64"}, clusterspec.MaxPlatforms+1),
	} {
		_, err := w.CreateService(w.Ctx(), webFor(platforms...))
		w.WantRefusal(err, errdefs.IsInvalidArgument, want, "")
	}
}

func TestAnImageForNoNodeCausesAWarning(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
		Node: swarmtest.Num(1).Bytes(), Description: &modelv1.NodeDescription{Hostname: "dev01", Os: "linux", Architecture: "amd64"},
	}}})
	warns := func(warnings []string) bool {
		return strings.Contains(strings.Join(warnings, "\n"), "service web: its image is only for linux/arm64, and no node has such a platform")
	}
	if created, err := w.CreateService(w.Ctx(), webFor("linux/arm64")); err != nil || !warns(created.GetWarnings()) {
		t.Errorf("the creation returned %v, %v; want a warning", created, err)
	}
	for i, platform := range []string{"linux/386", "linux/arm64"} {
		svc := w.View("web").GetService()
		resp, err := w.UpdateService(w.Ctx(), &controlv1.UpdateServiceRequest{
			RequestId: newRequestID(), Ref: "web", Version: svc.GetMeta().GetVersion(), Spec: svc.GetSpec(), Template: webFor(platform).GetTemplate(),
		})
		if err != nil || len(resp.GetWarnings()) != i || warns(resp.GetWarnings()) != (i == 1) {
			t.Errorf("the update to %s returned %v, %v; want %d warnings", platform, resp, err, i)
		}
	}
}
