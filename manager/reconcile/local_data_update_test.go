package reconcile

import (
	"testing"
	"time"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAStartFirstUpdateWithAHostPortAndALocalVolumeEnds(t *testing.T) {
	runDataCluster(t, withHostPort, func(c *dataCluster) {
		c.update(modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST)
		c.pass(time.Hour)
		if got := c.store.Snapshot().Service(serviceID(1)).GetUpdate().GetState(); got == modelv1.UpdateState_UPDATE_STATE_UPDATING {
			c.t.Errorf("after an hour the update is %v, want it completed or paused", got)
		}
	})
}
