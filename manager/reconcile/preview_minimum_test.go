package reconcile

import (
	"testing"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/orchestrate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestBalanceSkipsAServiceThatCannotSpareATask(t *testing.T) {
	runStorage(t, func(c *storageCluster) {
		for n, want := range []string{"", "it has no more tasks than its --min-available"} {
			c.createFrom(n, 1, mounting(), func(s *modelv1.Service) { s.Spec.MinAvailable = new(uint64(n)) })
			c.wantOn(n, n)
			if _, skipped := NewPreview(c.store.Snapshot()).Balance([]id.ID{serviceID(n)}); skipped[serviceID(n)] != want {
				c.t.Errorf("minimum %d: got the reason %q, want %q", n, skipped[serviceID(n)], want)
			}
		}
	})
}

func TestReplicasThatShareASingleVolumeLeaveAtOnce(t *testing.T) {
	runStorage(t, func(c *storageCluster) {
		c.createVolume("data")
		c.createFrom(0, 3, mounting("data"), func(s *modelv1.Service) { s.Spec.MinAvailable = new(uint64(2)) })
		c.wantOn(0, 0, 0, 0)
		c.drainForEver(0)
		task := c.tasks(0, wanted)[0]
		if lowest, ok := NewPreview(c.store.Snapshot()).LowestAvailable(task.Service, orchestrate.Departure{Node: task.Node}); lowest != 0 || !ok {
			c.t.Errorf("got %d, %t; want no available task", lowest, ok)
		}
		c.wantOn(0, 0, 0) // the others would follow the first task, if the minimum did not keep them
	})
}
