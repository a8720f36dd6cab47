package stats

import (
	"github.com/distribution/reference"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/imagetrust"
	"github.com/skep-project/skep/manager/store"
)

// untrustedServices counts the services whose target has an image that the rules do not trust. It is 0 without rules.
func untrustedServices(snap *store.Snapshot) (count int) {
	trust := snap.Cluster().GetImageTrust()
	if len(trust.GetRules()) == 0 {
		return 0
	}
	for svc := range snap.Services() {
		image, err := reference.ParseNormalizedNamed(snap.Revision(id.ID(svc.GetId()), svc.GetTarget()).GetTemplate().GetContainer().GetImage())
		if err == nil && !svc.GetRemoving() && imagetrust.Judge(trust, image, svc.GetImageProofs()).Fault != imagetrust.Trusted {
			count++
		}
	}
	return count
}
