package cli_test

import (
	"testing"
	"time"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"

	"github.com/skep-project/skep/cli/clitest"
)

func TestAKeptCopyIsShownWithItsSlotAndItsEnd(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.AddVolume(1, &modelv1.NodeVolume{Name: "db.1-kept-0a", Size: 5 << 20, Kept: &modelv1.KeptCopy{
			Service: "db", Slot: 1, Target: "/data", Size: 5 << 20, Until: time.Date(2027, 1, 12, 14, 0, 0, 0, time.UTC).UnixNano(),
		}})
		for line, want := range map[string]string{
			"volume ls":                            "db.1:/data (5MiB) 2027-01-12 14:00 UTC",
			"volume ls --size":                     "db.1:/data (5MiB) 2027-01-12 14:00 UTC",
			"volume inspect --pretty db.1-kept-0a": "Kept from: db.1:/data (5MiB) Expires: 2027-01-12 14:00 UTC",
			"volume inspect db.1-kept-0a":          `"Kept": { "Service": "db", "Slot": 1, "Path": "/data", "Size": 5242880,`,
		} {
			showsWords(s, line, want)
		}
	})
}
