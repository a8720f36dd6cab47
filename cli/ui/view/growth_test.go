package view

import (
	"fmt"
	"testing"

	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/uitest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// It is not parallel, because it counts allocations.
func TestTenTimesTheVolumesCostAtMostTwelveTimesTheAllocations(t *testing.T) {
	allocations := func(size int) (ofStack, ofService float64) {
		swarm, d := uitest.New(1, 0), Details{}
		for i := range size {
			name := fmt.Sprint("shop_db", i)
			swarm.AddService(name, "17", 1)
			d.Volumes = append(d.Volumes, &controlv1.VolumeView{
				Volume: &modelv1.NodeVolume{Name: name, Id: uitest.ID(name)}, NodeName: "m1", Pinned: true, Services: []string{name},
			})
		}
		s, err := state.Read(t.Context(), swarm.List)
		if err != nil {
			t.Fatal(err)
		}
		stack := s.Stack("shop")
		if items := volumes(stack, d); len(items) != size {
			t.Fatalf("got %d volumes, want %d", len(items), size)
		}
		return testing.AllocsPerRun(1, func() { Stack(Request{Swarm: s, Ref: "shop", Details: d}) }), testing.AllocsPerRun(1, func() { backups(stack.Services[0], d.Volumes) })
	}
	fewOfStack, fewOfService := allocations(50)
	manyOfStack, manyOfService := allocations(500)
	if manyOfStack > 12*fewOfStack || manyOfService > 12*fewOfService {
		t.Errorf("a stack takes %.0f and %.0f allocations for 50 and 500 volumes, and a service %.0f and %.0f; want at most 12 times as many",
			fewOfStack, manyOfStack, fewOfService, manyOfService)
	}
}
