package clusterspec

import (
	"testing"
	"time"

	"github.com/skep-project/skep/internal/featurelevel"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTheTokensOfARestoredSwarmLastAWholeInterval(t *testing.T) {
	t.Parallel()
	const day = int64(24 * time.Hour)
	for restoredAt, want := range map[int64]int64{0: 11 * day, 5 * day: 11 * day, 40 * day: 41 * day} {
		c := &modelv1.Cluster{FeatureLevel: featurelevel.Seventh, TokensRotatedAt: 10 * day, HistoryAt: restoredAt}
		if got := NextTokenRotation(c); got != want {
			t.Errorf("restored on day %d: the next rotation is on day %d, want %d", restoredAt/day, got/day, want/day)
		}
	}
}
