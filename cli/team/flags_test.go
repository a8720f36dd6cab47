package team

import (
	"testing"

	"github.com/skep-project/skep/internal/teamspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestEachLimitAcceptsTheAmountThatARefusalPrints(t *testing.T) {
	t.Parallel()
	for _, l := range teamspec.Limits {
		for _, want := range []int64{0, 1, 1025, 1500000001, 1<<30 + 1, 1 << 31} {
			flag, got := limits[l.Flag], &modelv1.TeamAmounts{}
			n, err := flag.unit.parse(l.Format(want))
			if flag.set(got, &n); err != nil || l.Of(got) < want || l.Of(got) > want+want/100 {
				t.Errorf("--%s %s: got %d, %v; want %d or at most 1 %% more", l.Flag, l.Format(want), l.Of(got), err, want)
			}
		}
	}
}
