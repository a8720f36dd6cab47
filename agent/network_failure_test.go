package agent

import (
	"slices"
	"testing"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestFailingNetworkUpdatesAreAProblemOfTheHostUntilTheySucceed(t *testing.T) {
	t.Parallel()
	var a Agent
	for _, tt := range []struct {
		reason string
		want   []string
	}{{"nft has crashed", []string{networkUpdates}}, {"", nil}} {
		a.SetNetworkFailure(tt.reason)
		d := &modelv1.NodeDescription{HostProblems: []*modelv1.HostProblem{{Check: "routing", Broken: true}}}
		a.addNetworkFailure(d)
		var got []string
		for _, p := range d.GetHostProblems() {
			if p.GetBroken() {
				got = append(got, p.GetCheck())
			}
		}
		if want := slices.Concat(tt.want, []string{"routing"}); !slices.Equal(got, want) {
			t.Errorf("with the reason %q, the host fails the checks %q; want %q", tt.reason, got, want)
		}
	}
}
