package volumes_test

import (
	"fmt"
	"testing"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestADryRunSearchesForDataOnceAndPinsNothing(t *testing.T) {
	t.Parallel()
	w := newSearchWorld(t, swarmtest.NodeVolumes{2: {{Name: "twice"}, {Name: "data"}}, 3: {{Name: "twice"}}})
	global := plainService("data", 0)
	global.Spec.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
	w.WantDryRun([]*controlv1.TrialChange{swarmtest.Creation(pinnedService("a", "twice")), swarmtest.Creation(pinnedService("b", "data")), swarmtest.Creation(global)},
		"0 volumes: volume twice cannot be pinned: 2 nodes have data with this name: dev02, dev03; compare them with",
		"2 volumes: service db: volume data is pinned to node dev02")
	if got := int(w.calls.Load()); got != len(w.nodes) {
		t.Errorf("%d calls of nodes, want %d", got, len(w.nodes))
	}
}

func TestADryRunAcceptsAPinWhoseDataIsKnown(t *testing.T) {
	t.Parallel()
	copies := swarmtest.NodeVolumes{2: {{Name: "data"}}, 3: {{Name: "data"}}}
	byTask, byOperator := newSearchWorld(t, swarmtest.NodeVolumes{3: copies[3]}), newSearchWorld(t, copies)
	byTask.Task(91, byTask.Create(plainService("data", 1)), 1, 3, taskstate.Running)
	byTask.WantDryRun([]*controlv1.TrialChange{byTask.Edit("db", addPin)})
	if err := byOperator.createPin("dev02"); err != nil {
		t.Fatal(err)
	}
	byOperator.WantDryRun([]*controlv1.TrialChange{swarmtest.Creation(pinnedService("db", "data"))})
}

func TestADryRunIgnoresTheOptionsOfACopyThatNoTaskHas(t *testing.T) {
	t.Parallel()
	dir := func(path string) map[string]string {
		return map[string]string{"type": "none", "o": "bind", "device": path}
	}
	w := newSearchWorld(t, swarmtest.NodeVolumes{2: {{Name: "data", Path: "/v/data", Options: dir("/srv/old")}}})
	w.Task(91, w.Create(plainService("data", 1)), 1, 3, taskstate.Running)
	w.WantDryRun([]*controlv1.TrialChange{w.Edit("db", func(r *controlv1.UpdateServiceRequest) {
		r.Template.Container.Mounts[0].VolumeOptions = dir("/srv/right")
	})})
}

// It is not parallel, because it counts allocations.
func TestOtherVolumesCostADryRunNothingPerService(t *testing.T) {
	const services, others = 300, 1000
	var changes []*controlv1.TrialChange
	for i := range services {
		changes = append(changes, swarmtest.Creation(pinnedService(fmt.Sprint("db", i), fmt.Sprint("data", i))))
	}
	cost := func(volumes int) float64 {
		data := swarmtest.NodeVolumes{}
		for i := range volumes {
			data[2] = append(data[2], &modelv1.NodeVolume{Name: fmt.Sprint("other", i)})
		}
		w := newSearchWorld(t, data)
		return testing.AllocsPerRun(1, func() { w.WantDryRun(changes) })
	}
	if more := cost(others) - cost(0); more > services*others/2 {
		t.Errorf("%d other volumes cost a dry run of %d services %.0f allocations", others, services, more)
	}
}
