package cli_test

import (
	"strings"
	"testing"

	clitest "github.com/skep-project/skep/cli/faketest"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestNodeShowsWhatItOffers(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	d := s.Nodes[1].Node.Description
	d.Devices, d.Resources = []string{"/dev/fuse"}, &modelv1.Resources{Generic: map[string]int64{"gpu": 2}}
	for args, want := range map[string]string{
		"node inspect --pretty dev02":                                    " Generic Resources:\n  - gpu=2\n Devices:\n  - /dev/fuse\n",
		"node inspect --format {{.Description.Resources.Devices}} dev02": "[/dev/fuse]\n",
		"node inspect dev02":                                             `"Kind": "gpu"`,
	} {
		check(t, clitest.Run(t, s, strings.Fields(args)...), 0, want)
	}
}
