package dockerapi_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/moby/moby/api/types/volume"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/control/swarmtest"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// It is not parallel, because it counts allocations.
func TestTenTimesTheVolumesCostAtMostTwelveTimesTheAllocations(t *testing.T) {
	allocations := func(size int, method, path string) (count float64) {
		inSwarm(t, func(s *clitest.Swarm) {
			disks := map[byte][]*modelv1.NodeVolume{}
			var pins []*logv1.Operation
			for i := range size { // a pinned volume, and its former data on another node
				pin := &modelv1.Volume{Id: id.New().Bytes(), Name: fmt.Sprint("data", i), Node: swarmtest.Num(1).Bytes(), Used: true}
				pins = append(pins, &logv1.Operation{Op: &logv1.Operation_PutVolume{PutVolume: pin}})
				disks[1] = append(disks[1], &modelv1.NodeVolume{Name: pin.GetName(), Id: pin.GetId()})
				disks[2] = append(disks[2], &modelv1.NodeVolume{Name: pin.GetName(), Id: id.New().Bytes()})
			}
			s.Do(pins...)
			clitest.OnNodeCall(s, func(_ context.Context, n byte, _ *dispatchv1.ListVolumesRequest, answer *dispatchv1.ListVolumesResponse) error {
				answer.Volumes = disks[n] // AddVolume would store the node once for each volume
				return nil
			})
			c := newClient(s)
			var list volume.ListResponse
			if c.send("GET", "/volumes", "", &list); len(list.Volumes) != 2*size {
				s.Fatalf("got %d volumes, want %d", len(list.Volumes), 2*size)
			}
			count = testing.AllocsPerRun(1, func() { c.send(method, path, "", new(any)) })
		})
		return count
	}
	for path, method := range map[string]string{"/volumes": "GET", "/system/df?type=volume": "GET", "/volumes/prune": "POST"} {
		if few, many := allocations(50, method, path), allocations(500, method, path); many > 12*few {
			t.Errorf("%s: %.0f allocations for 50 volumes and %.0f for 500, want at most 12 times as many", path, few, many)
		}
	}
}
