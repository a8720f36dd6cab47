package reconcile

import (
	"cmp"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/imagekey"
	"github.com/skep-project/skep/internal/imagetrust"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxPullsAhead limits the nodes that pull ahead from one registry at the same time. A further node begins when one of them has
// the image. A node whose pull fails keeps its place for that service, so that a registry in trouble does not get more clients,
// and a service with an expired login does not hold up the others.
const maxPullsAhead = 8

// An upcomingImage is the image of an update, on a node whose task waits for its turn.
type upcomingImage struct {
	node, service id.ID
	image         string
	// pull is false if the node has the image.
	pull bool
}

// upcomingImages returns the images that nodes pull or keep for the next steps of updates and rollbacks. The oldest update and its
// lowest slot come first, so that a later one does not interrupt a pull.
func upcomingImages(snap *store.Snapshot) (images []upcomingImage) {
	var services []*modelv1.Service
	for svc := range snap.Services() {
		if state := rollout.Of(svc); state.InProgress && state.SpreadsTarget && !svc.GetRemoving() {
			services = append(services, svc)
		}
	}
	if len(services) == 0 {
		return nil
	}
	slices.SortStableFunc(services, func(a, b *modelv1.Service) int {
		return cmp.Compare(a.GetUpdate().GetStartedAt(), b.GetUpdate().GetStartedAt())
	})
	r, clients := NewPreview(snap).round, make(map[string][]id.ID) // by registry
	for _, svc := range services {
		sp := r.plannerOf(id.Of(svc.GetId()))
		image := sp.image(svc.GetTarget())
		// Without a digest, the name can mean a loaded image, for which the registry has a stranger's.
		if !strings.Contains(image, "@") || imagetrust.Forbids(snap.Cluster().GetImageTrust(), image, svc.GetImageProofs()) {
			continue
		}
		query := imagekey.For(image, sp.id)
		registry, _, _ := strings.Cut(image, "/")
		failing := 0
		for _, node := range sp.nodesAwaiting(image) {
			inventory := sp.inventory(node)
			switch fault := query.FaultIn(inventory); {
			case inventory == nil: // the node could not report the end of its pull
				continue
			case query.In(inventory), fault.GetNoRoom(), slices.Contains(clients[registry], node):
			case fault != nil:
				failing++
			case len(clients[registry])+failing >= maxPullsAhead:
				continue
			default:
				clients[registry] = append(clients[registry], node)
			}
			images = append(images, upcomingImage{node: node, service: sp.id, image: image, pull: !query.In(inventory)})
		}
	}
	return images
}

// nodesAwaiting returns the nodes that run a task with another image and may run the target revision, in the order of the slots.
func (sp *servicePlanner) nodesAwaiting(image string) (nodes []id.ID) {
	tasks := slices.SortedFunc(sp.snap.TasksByService(sp.id), func(a, b *store.Task) int {
		return cmp.Or(cmp.Compare(a.Slot, b.Slot), id.Compare(a.Node, b.Node))
	})
	target, seen := sp.group(revision{sp.id, sp.service.GetTarget()}), make(map[id.ID]bool)
	for _, t := range tasks {
		if seen[t.Node] || !runsNow(t) || sp.image(t.Revision) == image {
			continue
		}
		seen[t.Node] = true
		if f := sp.nodes[t.Node]; f != nil && target.Refusal(&f.place) == "" {
			nodes = append(nodes, t.Node)
		}
	}
	return nodes
}
