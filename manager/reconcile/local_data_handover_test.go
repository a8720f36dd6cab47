package reconcile

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAStartFirstUpdateThatDropsTheLocalVolumeHasNoGap(t *testing.T) {
	runDataCluster(t, withHostPort, func(c *dataCluster) {
		c.template = proto.CloneOf(c.template)
		c.template.Container.Mounts = nil
		c.update(modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST)
		if c.agents.fewestRunning(time.Minute) == 0 {
			c.t.Error("the old task has stopped first, although two nodes have room")
		}
	})
}

func TestACrashDuringThePullOfAnUpdateKeepsTheSlotWithItsData(t *testing.T) {
	for _, order := range []modelv1.UpdateOrder{modelv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST, modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST} {
		for name, change := range map[string]func(*modelv1.TaskTemplate){
			"host port":    withHostPort,
			"one per node": func(t *modelv1.TaskTemplate) { t.Placement = &modelv1.Placement{MaxReplicasPerNode: 1} },
		} {
			t.Run(order.String()+" "+name, func(t *testing.T) {
				runDataCluster(t, change, func(c *dataCluster) {
					c.agents.hang = ofRevision(2)
					c.update(order)
					c.pass(5 * time.Second)
					c.crash()
					c.pass(time.Minute)
					if got := c.tasks(1, running); len(got) != 1 || got[0].Node != nodeID(2) {
						for _, t := range c.tasks(1, anyTask) {
							c.t.Log(t.Revision, t.Node[15], t.Observed, t.Reason)
						}
						c.t.Error("the old revision does not run with its data during the pull")
					}
					c.agents.hang = nil
					c.wantOn(2)
				})
			})
		}
	}
}
