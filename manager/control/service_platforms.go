package control

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/distribution/reference"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The platforms in a template belong to its image. Clients find them together with the digest.

// platformsTimeout limits the wait of an update for the registry. After it, the new image has no platforms.
const platformsTimeout = 3 * time.Second

// withoutFormerPlatforms returns msg, or a copy with what the registry says if msg gives a new image the platforms of the
// present one. A client that does not know platforms sends them back with any image, and the request does not show that.
func (s *Server) withoutFormerPlatforms(ctx context.Context, snap *store.Snapshot, svc *modelv1.Service, msg *controlv1.UpdateServiceRequest) *controlv1.UpdateServiceRequest {
	running, next := snap.Revision(id.Of(svc.GetId()), svc.GetTarget()).GetTemplate(), msg.GetTemplate()
	former := running.GetPlacement().GetPlatforms()
	if len(former) == 0 || !slices.Equal(former, next.GetPlacement().GetPlatforms()) || hasImageOf(next, running) {
		return msg
	}
	var found []string
	if image := next.GetContainer().GetImage(); strings.Contains(image, "@") { // a tag can get other platforms at any time
		ctx, stop := context.WithTimeout(ctx, platformsTimeout)
		defer stop()
		ask := &controlv1.ResolveImageRequest{Image: image, Service: msg.GetRef(), RegistryAuth: msg.GetRegistryAuth(), Platforms: true}
		found = s.platforms(ctx, image, cmp.Or(ask.GetRegistryAuth(), s.storedAuth(ask)), ask)
	}
	msg = proto.CloneOf(msg)
	clusterspec.SetPlatforms(msg.GetTemplate(), clusterspec.Platforms(found))
	return msg
}

// hasImageOf reports whether a template names the image of a stored one.
func hasImageOf(t, stored *modelv1.TaskTemplate) bool {
	named, err := reference.ParseNormalizedNamed(t.GetContainer().GetImage())
	return err == nil && reference.TagNameOnly(named).String() == stored.GetContainer().GetImage()
}

// choosePlatforms sets the platforms with which next is stored. An unchanged image neither gains nor loses them, because
// that would replace the tasks. The caller owns next. Both templates may be nil.
func choosePlatforms(next, running *modelv1.TaskTemplate) {
	sent, stored := next.GetPlacement().GetPlatforms(), running.GetPlacement().GetPlatforms()
	switch {
	case next == nil:
		return
	case hasImageOf(next, running) && (len(sent) == 0 || len(stored) == 0):
		clusterspec.SetPlatforms(next, stored)
	}
	if running != nil && proto.Size(next.GetPlacement())+proto.Size(running.GetPlacement()) == 0 {
		next.Placement = proto.CloneOf(running.GetPlacement()) // an empty placement and none mean the same
	}
}

// platformWarnings returns a warning if no node can run an image with the platforms of a template. It is no error, because
// such a node can join later. As in the scheduler, a node that has not reported its platform can run any image.
func platformWarnings(snap *store.Snapshot, name string, t *modelv1.TaskTemplate) []string {
	platforms := t.GetPlacement().GetPlatforms()
	if len(platforms) == 0 {
		return nil
	}
	for n := range snap.Nodes() {
		if d := n.GetDescription(); d.GetArchitecture() == "" || clusterspec.RunsOn(platforms, d.GetOs(), d.GetArchitecture()) {
			return nil
		}
	}
	return []string{fmt.Sprintf("service %s: its image is only for %s, and no node has such a platform; use another image, or add such a node",
		name, strings.Join(platforms, ", "))}
}
