package lookup

import (
	"slices"

	"github.com/distribution/reference"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/imagekey"
	"github.com/skep-project/skep/internal/imagetrust"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Images returns the images of some revisions of a service, each once.
func Images(snap *store.Snapshot, svc *modelv1.Service, revisions []uint64) (images []reference.Named) {
	x, _ := id.FromBytes(svc.GetId()) // the store has validated it
	for _, number := range revisions {
		image, err := reference.ParseNormalizedNamed(snap.Revision(x, number).GetTemplate().GetContainer().GetImage())
		if err == nil && !slices.ContainsFunc(images, func(o reference.Named) bool { return o.String() == image.String() }) {
			images = append(images, image)
		}
	}
	return images
}

// LiveRevisions returns the revisions that can run without another request: the target, and then those of the service's tasks and
// the one to which a failed update returns.
func LiveRevisions(snap *store.Snapshot, svc *modelv1.Service) []uint64 {
	others := append(TaskRevisions(snap, svc), svc.GetCurrent())
	slices.Sort(others)
	others = slices.DeleteFunc(slices.Compact(others), func(number uint64) bool { return number == 0 || number == svc.GetTarget() })
	return append([]uint64{svc.GetTarget()}, others...)
}

// RunningImages returns the images of the LiveRevisions of a service.
func RunningImages(snap *store.Snapshot, svc *modelv1.Service) []reference.Named {
	return Images(snap, svc, LiveRevisions(snap, svc))
}

// IsLoaded reports whether a node has an image from an archive. No registry needs to have such an image.
func IsLoaded(snap *store.Snapshot, image reference.Canonical) bool {
	query := imagekey.For(image.String(), id.ID{}) // a loaded image is the same for all services
	for n := range snap.Nodes() {
		if query.LoadedIn(n.GetDescription().GetImages()) {
			return true
		}
	}
	return false
}

// ImageVerdicts compares the RunningImages of a service with the rules of the swarm. It returns nil if there are no rules.
func ImageVerdicts(snap *store.Snapshot, svc *modelv1.Service) (verdicts []*controlv1.ImageVerdict) {
	trust := snap.Cluster().GetImageTrust()
	if len(trust.GetRules()) == 0 {
		return nil
	}
	for _, image := range RunningImages(snap, svc) {
		verdicts = append(verdicts, display.ImageVerdict(image, imagetrust.Judge(trust, image, svc.GetImageProofs())))
	}
	return verdicts
}

// TrustsImages reports whether some rules trust all RunningImages of a service. Without rules, every image is trusted.
func TrustsImages(snap *store.Snapshot, trust *modelv1.ImageTrust, svc *modelv1.Service) bool {
	return len(trust.GetRules()) == 0 || !slices.ContainsFunc(RunningImages(snap, svc), func(image reference.Named) bool {
		return imagetrust.Judge(trust, image, svc.GetImageProofs()).Fault != imagetrust.Trusted
	})
}
