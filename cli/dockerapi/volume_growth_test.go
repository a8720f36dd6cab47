package dockerapi_test

import (
	"fmt"
	"testing"

	"github.com/moby/moby/api/types/volume"

	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/internal/id"
)

// It is not parallel, because it counts allocations.
func TestTenTimesTheVolumesCostAtMostTwelveTimesTheAllocations(t *testing.T) {
	allocations := func(size int, method, path string) float64 {
		s := clitest.ThreeManagers()
		for i := range size { // a pinned volume, and its former data on another node
			pinned := s.AddVolume(0, fmt.Sprint("data", i), 1, fmt.Sprint("db", i))
			pinned.Pinned, pinned.Volume.Id = true, id.New().Bytes()
			s.AddVolume(1, fmt.Sprint("data", i), 1).Volume.Id = id.New().Bytes()
		}
		c := newClient(t, s)
		var list volume.ListResponse
		if c.send("GET", "/volumes", "", &list); len(list.Volumes) != 2*size {
			t.Fatalf("got %d volumes, want %d", len(list.Volumes), 2*size)
		}
		return testing.AllocsPerRun(1, func() { c.send(method, path, "", new(any)) })
	}
	for path, method := range map[string]string{"/volumes": "GET", "/system/df?type=volume": "GET", "/volumes/prune": "POST"} {
		if few, many := allocations(50, method, path), allocations(500, method, path); many > 12*few {
			t.Errorf("%s: %.0f allocations for 50 volumes and %.0f for 500, want at most 12 times as many", path, few, many)
		}
	}
}
