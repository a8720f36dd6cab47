package cli_test

import (
	"testing"

	"github.com/skep-project/skep/cli/clitest"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestNodeShowsWhatItOffers(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Describe(2, func(d *modelv1.NodeDescription) {
			d.Devices, d.Resources = []string{"/dev/fuse"}, &modelv1.Resources{Generic: map[string]int64{"gpu": 2}}
		})
		check(t, s.RunLine("node inspect --pretty dev02"), 0, " Generic Resources:\n  - gpu=2\n Devices:\n  - /dev/fuse\n")
		check(t, s.RunLine("node inspect --format {{.Description.Resources.Devices}} dev02"), 0, "[/dev/fuse]\n")
		check(t, s.RunLine("node inspect dev02"), 0, `"Kind": "gpu"`)
	})
}
