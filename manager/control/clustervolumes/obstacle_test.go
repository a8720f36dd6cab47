package clustervolumes

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/manager/clustervolume"
	"github.com/skep-project/skep/manager/control/swarmtest"
)

func TestEachCauseHasItsOwnWordsAndOneCommand(t *testing.T) {
	w := swarmtest.New(t)
	w.Init(1, nil, false)
	words := wording{snap: w.Snapshot(), name: "data", driver: "csi.test"}
	unknown, _ := words.describe(clustervolume.Wait{})
	seen := map[string]bool{unknown: true}
	for cause := clustervolume.Unverified; cause <= clustervolume.NodeExpansion; cause++ {
		text, next := words.describe(clustervolume.Wait{Cause: cause, Node: swarmtest.Num(1), Action: clustervolume.Publish})
		if seen[text] || strings.Count(next, "ctl ") != 1 {
			t.Errorf("cause %d: got %q and %q, want its own words and one command", cause, text, next)
		}
		seen[text] = true
	}
}
