package stats

import (
	"time"

	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/manager/store"
)

// canaryAges counts from the start of an update, and not from its wait: a canary that is paused or has no node can be forgotten too.
func canaryAges(snap *store.Snapshot, now time.Time) map[string]int {
	ages := make(map[string]int)
	for svc := range snap.Services() {
		if rollout.Of(svc).Canaries > 0 && !svc.GetRemoving() {
			ages[svc.GetSpec().GetName()] = int(max(0, now.Sub(time.Unix(0, svc.GetUpdate().GetStartedAt())).Seconds()))
		}
	}
	return ages
}
