package reconcile

import (
	"fmt"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/taskstate"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// hold gives the node with the data a status for a time.
func (c *dataCluster) hold(d time.Duration, s *modelv1.NodeStatus) {
	c.write(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: nodeID(2).Bytes(), Status: s}}})
	c.pass(d)
}

// A reboot is the usual repair of a sick host. Its condition stays stored until 10 s after the return.
func TestASlotWaitsForTheRebootOfTheHostWithItsData(t *testing.T) {
	t.Parallel()
	const ready, down, farewell = modelv1.NodeState_NODE_STATE_READY, modelv1.NodeState_NODE_STATE_DOWN, modelv1.Farewell_FAREWELL_HOST_DOWN
	noRuntime := []*modelv1.NodeCondition{{Type: modelv1.NodeConditionType_NODE_CONDITION_TYPE_RUNTIME_UNAVAILABLE}}
	for _, conditions := range [][]*modelv1.NodeCondition{nil, noRuntime} {
		for _, reportsEnd := range []bool{true, false} {
			for _, away := range []time.Duration{time.Minute, 10 * time.Minute} {
				t.Run(fmt.Sprintf("sick %t, reports the end %t, away for %v", conditions != nil, reportsEnd, away), func(t *testing.T) {
					runDataCluster(t, nil, func(c *dataCluster) {
						c.agents.hang = onNode(2, anyTask)
						c.hold(time.Second, &modelv1.NodeStatus{State: ready, Farewell: farewell, Conditions: conditions})
						if reportsEnd {
							c.report(c.tasks(1, running)[0], taskstate.Orphaned)
						}
						c.hold(away, &modelv1.NodeStatus{State: down, Farewell: farewell, LostSince: time.Now().UnixNano(), Conditions: conditions})
						booted := time.Now().UnixNano()
						c.hold(10*time.Second, &modelv1.NodeStatus{State: ready, RebootedAt: booted, Conditions: conditions})
						c.agents.hang = nil
						c.hold(time.Second, &modelv1.NodeStatus{State: ready, RebootedAt: booted})
						c.wantOn(2)
					})
				})
			}
		}
	}
}
