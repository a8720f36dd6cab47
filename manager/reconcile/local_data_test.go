package reconcile

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A dataCluster has three nodes. Service 1 runs on dev02, which the scheduler would otherwise choose last.
type dataCluster struct {
	*testCluster
	agents   *fakeAgents
	template *modelv1.TaskTemplate
}

func runDataCluster(t *testing.T, change func(*modelv1.TaskTemplate), test func(*dataCluster)) {
	t.Helper()
	runCluster(t, 3, func(_ *testing.T, tc *testCluster, f *fakeAgents) {
		c := &dataCluster{tc, f, pinnedTemplate(0, "db")}
		if c.template.Container.Mounts[0].VolumeOptions = nil; change != nil {
			change(c.template)
		}
		c.setAvailability(modelv1.Availability_AVAILABILITY_PAUSE, 0, 1)
		c.create(1, 1, func(_ *modelv1.Service, t *modelv1.TaskTemplate) { proto.Merge(t, c.template) })
		c.wantOn(2)
		c.setAvailability(modelv1.Availability_AVAILABILITY_ACTIVE, 0, 1)
		test(c)
	})
}

func (c *dataCluster) setAvailability(a modelv1.Availability, nodes ...int) {
	for _, n := range nodes {
		c.node(n, func(node *modelv1.Node) { node.Spec.Availability = a })
	}
}

func (c *dataCluster) pass(d time.Duration) {
	for range d / time.Second {
		time.Sleep(time.Second)
		c.agents.settle(synctest.Wait)
	}
}

func (c *dataCluster) crash() { c.report(c.tasks(1, running)[0], taskstate.Failed) }

func (c *dataCluster) update(order modelv1.UpdateOrder) {
	c.template = proto.CloneOf(c.template)
	c.template.Force++
	c.edit(1, c.template, func(s *modelv1.Service) { s.Spec.Update.Order = order })
}

// wantOn checks that, after a minute, the slots run the target revision on these nodes.
func (c *dataCluster) wantOn(nodes ...int) {
	c.t.Helper()
	c.pass(time.Minute)
	got, target := c.tasks(1, running), c.store.Snapshot().Service(serviceID(1)).GetTarget()
	if len(got) != len(nodes) {
		c.t.Fatalf("%d tasks run, want %d", len(got), len(nodes))
	}
	for i, t := range got {
		if t.Node != nodeID(nodes[i]) || t.Revision != target {
			c.t.Fatalf("slot %d runs revision %d on node %d, want revision %d on node %d", t.Slot, t.Revision, t.Node[15], target, nodes[i])
		}
	}
}

func anyTask(*store.Task) bool { return true }

func withHostPort(t *modelv1.TaskTemplate) {
	t.HostPorts = []*modelv1.PublishedPort{{Published: 5432, Target: 5432}}
}

func TestASlotKeepsTheNodeOfItsLocalVolume(t *testing.T) {
	t.Parallel()
	const stopFirst, startFirst = modelv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST, modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST
	onePerNode := func(t *modelv1.TaskTemplate) { t.Placement = &modelv1.Placement{MaxReplicasPerNode: 1} }
	for _, tt := range []struct {
		name   string
		change func(*modelv1.TaskTemplate)
		event  func(*dataCluster)
	}{
		{"restart", nil, (*dataCluster).crash},
		{"stop-first", nil, func(c *dataCluster) { c.update(stopFirst) }},
		{"stop-first with a host port", withHostPort, func(c *dataCluster) { c.update(stopFirst) }},
		{"stop-first with one per node", onePerNode, func(c *dataCluster) { c.update(stopFirst) }},
		{"start-first", nil, func(c *dataCluster) { c.update(startFirst) }},
		{"start-first with one per node", onePerNode, func(c *dataCluster) { c.update(startFirst) }},
		{"start-first without room for both", withHostPort, func(c *dataCluster) {
			c.update(startFirst)
		}},
		{"reboot within the lease", nil, func(c *dataCluster) {
			c.crash()
			c.setNodeState(2, modelv1.NodeState_NODE_STATE_UNKNOWN)
			c.pass(8 * time.Second)
			c.wantPending(1, "volume db is on dev02, which is not connected")
			c.setNodeState(2, modelv1.NodeState_NODE_STATE_READY)
		}},
		{"return while the task is pending", nil, func(c *dataCluster) {
			c.setAvailability(modelv1.Availability_AVAILABILITY_PAUSE, 0, 1)
			c.setNodeState(2, modelv1.NodeState_NODE_STATE_DOWN)
			synctest.Wait()
			c.setNodeState(2, modelv1.NodeState_NODE_STATE_READY)
			c.setAvailability(modelv1.Availability_AVAILABILITY_ACTIVE, 0, 1)
		}},
		{"many crashes and one rejection", nil, func(c *dataCluster) {
			c.agents.crash = onNode(2, anyTask)
			c.pass(time.Minute)
			c.agents.crash, c.agents.reject = nil, anyTask
			c.pass(5 * time.Second)
			c.agents.reject = nil
		}},
		{"all nodes reject it, with a history of one task", nil, func(c *dataCluster) {
			cluster := proto.CloneOf(c.store.Snapshot().Cluster())
			cluster.Spec = &modelv1.ClusterSpec{TaskHistory: 1}
			c.write(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: cluster}})
			c.agents.reject = anyTask
			c.crash()
			c.pass(10 * time.Minute)
			c.agents.reject = onNode(2, anyTask)
			c.pass(time.Minute)
			c.agents.reject = nil
		}},
		{"update to a wrong image", nil, func(c *dataCluster) {
			c.agents.reject = func(t *store.Task) bool { return t.Revision == 2 }
			c.update(stopFirst)
			c.pass(time.Minute)
			if got := c.store.Snapshot().Service(serviceID(1)).GetUpdate().GetState(); got != modelv1.UpdateState_UPDATE_STATE_PAUSED {
				c.t.Errorf("the update is %v, want it paused", got)
			}
			c.update(stopFirst)
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			runDataCluster(t, tt.change, func(c *dataCluster) { tt.event(c); c.wantOn(2) })
		})
	}
}

func asCache(t *modelv1.TaskTemplate) {
	t.Container.Mounts[0].VolumeOptions = map[string]string{"pin": "false"}
}

func TestOnlyASlotWithACacheLeavesANodeThatCannotRunIt(t *testing.T) {
	t.Parallel()
	for name, event := range map[string]func(*dataCluster){
		"drain":      func(c *dataCluster) { c.setAvailability(modelv1.Availability_AVAILABILITY_DRAIN, 2) },
		"down":       func(c *dataCluster) { c.setNodeState(2, modelv1.NodeState_NODE_STATE_DOWN) },
		"rejections": func(c *dataCluster) { c.agents.reject = onNode(2, anyTask); c.crash() },
	} {
		for node, change := range map[int]func(*modelv1.TaskTemplate){1: asCache, 2: nil} {
			t.Run(fmt.Sprint(name, ", cache ", change != nil), func(t *testing.T) {
				runDataCluster(t, change, func(c *dataCluster) {
					c.setAvailability(modelv1.Availability_AVAILABILITY_PAUSE, 0)
					event(c)
					c.pass(10 * time.Minute)
					c.agents.reject = nil
					c.setNodeState(2, modelv1.NodeState_NODE_STATE_READY)
					c.setAvailability(modelv1.Availability_AVAILABILITY_ACTIVE, 0, 2)
					c.wantOn(node)
					c.crash()
					c.wantOn(node)
				})
			})
		}
	}
}

func TestAScaleUpWithALocalVolumeSpreads(t *testing.T) {
	runDataCluster(t, nil, func(c *dataCluster) {
		c.scale(1, 3)
		c.wantOn(2, 0, 1)
	})
}

func TestOnlyLastingLocalDataKeepsASlotOnItsNode(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		source, kind string
		want         int
	}{
		{"db-{{.Task.Slot}}", "", 2}, {"db-{{.Node.Hostname}}", "", 2}, {"db", "ext4", 2},
		{"db-{{.Task.ID}}", "", 0}, {"", "", 0}, {"db", "nfs", 0}, {"db", "ceph", 0}, {"db", "tmpfs", 0},
	} {
		t.Run(tt.source+" "+tt.kind, func(t *testing.T) {
			runDataCluster(t, func(t *modelv1.TaskTemplate) {
				t.Container.Mounts[0].Source, t.Container.Mounts[0].VolumeOptions = tt.source, map[string]string{"type": tt.kind}
			}, func(c *dataCluster) { c.crash(); c.wantOn(tt.want) })
		})
	}
}

func TestANodeWithAFullDiskRestartsOnlyTheTasksWhoseDataItHas(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		source, pin string
		want        int
	}{{"db", "", 2}, {"db", "true", 2}, {"db", "false", 0}, {"", "", 0}} {
		t.Run(tt.source+" pin="+tt.pin, func(t *testing.T) {
			runDataCluster(t, func(t *modelv1.TaskTemplate) {
				t.Container.Mounts[0].Source, t.Container.Mounts[0].VolumeOptions = tt.source, map[string]string{"pin": tt.pin}
			}, func(c *dataCluster) {
				c.setCondition(2, modelv1.NodeConditionType_NODE_CONDITION_TYPE_DISK_PRESSURE)
				c.crash()
				c.wantOn(tt.want)
			})
		})
	}
}
