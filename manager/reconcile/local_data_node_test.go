package reconcile

import (
	"testing"
	"time"

	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestASlotStaysWithItsDataAfterAStuckStartOrEnd(t *testing.T) {
	runDataCluster(t, nil, func(c *dataCluster) {
		c.loseAsStuck(2)
		c.wantOn(2)
		c.agents.hang = onNode(2, anyTask)
		c.crash()
		c.pass(time.Minute)
		c.loseAsStuck(2)
		c.agents.hang = nil
		c.wantOn(2)
	})
}

func TestASlotKeepsItsRoomWithItsDataDuringTheRestartDelay(t *testing.T) {
	runDataCluster(t, withHostPort, func(c *dataCluster) {
		c.create(2, 1, func(_ *modelv1.Service, t *modelv1.TaskTemplate) {
			withHostPort(t)
			t.Placement = &modelv1.Placement{Constraints: []string{"node.hostname==dev02"}}
		})
		c.crash()
		c.wantOn(2)
	})
}

func TestASlotWaitsForThePausedNodeWithItsData(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name    string
		event   func(*dataCluster)
		serving int
	}{
		{"restart", (*dataCluster).crash, 0},
		{"stop-first", func(c *dataCluster) { c.update(modelv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST) }, 1},
		{"start-first", func(c *dataCluster) { c.update(modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST) }, 1},
	} {
		t.Run(tt.name, func(t *testing.T) {
			runDataCluster(t, withHostPort, func(c *dataCluster) {
				c.setAvailability(modelv1.Availability_AVAILABILITY_PAUSE, 2)
				tt.event(c)
				c.pass(time.Minute)
				c.wantTasks(1, "waiting", c.tasks(1, func(t *store.Task) bool { return t.Reason == "volume db is on dev02, which is paused" }))
				c.wantTasks(tt.serving, "running", c.tasks(1, running))
				c.setAvailability(modelv1.Availability_AVAILABILITY_ACTIVE, 2)
				c.wantOn(2)
			})
		})
	}
}

func TestASlotGetsItsRoomFirstWhenTheNodeWithItsDataReturns(t *testing.T) {
	runDataCluster(t, withHostPort, func(c *dataCluster) {
		c.create(0, 1, func(_ *modelv1.Service, t *modelv1.TaskTemplate) {
			withHostPort(t)
			t.Placement = &modelv1.Placement{Constraints: []string{"node.hostname==dev02"}}
		})
		c.setAvailability(modelv1.Availability_AVAILABILITY_PAUSE, 2)
		c.crash()
		c.pass(time.Minute)
		c.setAvailability(modelv1.Availability_AVAILABILITY_ACTIVE, 2)
		c.wantOn(2)
	})
}
