package networkspec

import (
	"testing"

	"github.com/skep-project/skep/internal/clusterspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTheOptionTeamsHasOnlyTheValueConnect(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]bool{"connect": true, " Connect": true, "allow": false, "": false} {
		spec, _, err := Complete(&modelv1.NetworkSpec{Name: "front", Options: map[string]string{"teams": value}})
		if (err == nil) != want || clusterspec.ConnectsTeams(spec) != want {
			t.Errorf("teams=%q: %v, %v; want it accepted: %t", value, spec, err, want)
		}
	}
}
