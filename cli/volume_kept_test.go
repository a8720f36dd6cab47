package cli_test

import (
	"strings"
	"testing"
	"time"

	clitest "github.com/skep-project/skep/cli/faketest"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAKeptCopyIsShownWithItsSlotAndItsEnd(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddNetworks()
	s.AddVolume(0, "db.1-kept-0a", 5<<20).Volume.Kept = &modelv1.KeptCopy{
		Service: "db", Slot: 1, Target: "/data", Size: 5 << 20, Until: time.Date(2027, 1, 12, 14, 0, 0, 0, time.UTC).UnixNano(),
	}
	for line, want := range map[string]string{
		"volume ls":                            "db.1:/data (5MiB) 2027-01-12 14:00 UTC",
		"volume ls --size":                     "db.1:/data (5MiB) 2027-01-12 14:00 UTC",
		"volume inspect --pretty db.1-kept-0a": "Kept from: db.1:/data (5MiB) Expires: 2027-01-12 14:00 UTC",
		"volume inspect db.1-kept-0a":          `"Kept": { "Service": "db", "Slot": 1, "Path": "/data", "Size": 5242880,`,
	} {
		if r := clitest.Run(t, s, strings.Fields(line)...); !strings.Contains(strings.Join(strings.Fields(r.Out), " "), want) {
			t.Errorf("%s printed %q, want %q", line, r.Out, want)
		}
	}
}
