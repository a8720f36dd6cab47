package reconcile

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func (tc *testCluster) keepHistory(tasks int64) {
	cluster := proto.CloneOf(tc.store.Snapshot().Cluster())
	cluster.Spec = &modelv1.ClusterSpec{TaskHistory: tasks}
	tc.write(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: cluster}})
}

// locate returns where a slot of service 1 has the volume db.
func (tc *testCluster) locate(slot uint64) (data Copy, others []id.ID) {
	snap := tc.store.Snapshot()
	return copiesOf(snap, slotTasks(snap, serviceID(1), slotKey{slot: slot})...).of("db").Locate()
}

// moveToNodeOne lets the slot serve on dev01, while its first data stays on dev02.
func (c *dataCluster) moveToNodeOne() {
	c.setAvailability(modelv1.Availability_AVAILABILITY_PAUSE, 0)
	c.setAvailability(modelv1.Availability_AVAILABILITY_DRAIN, 2)
	c.wantOn(1)
	c.setAvailability(modelv1.Availability_AVAILABILITY_ACTIVE, 0, 2)
}

func TestASlotRemembersItsCopiesWithoutOldTasksUntilItIsRemoved(t *testing.T) {
	runDataCluster(t, asCache, func(c *dataCluster) {
		c.keepHistory(1)
		c.moveToNodeOne()
		c.update(modelv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST)
		c.wantOn(1)
		c.wantTasks(1, "in the history", c.tasks(1, anyTask))
		if data, others := c.locate(1); data.Node != nodeID(1) || !slices.Equal(others, []id.ID{nodeID(2)}) {
			t.Errorf("the data is on %v with copies on %v, want dev01 and dev02", data.Node, others)
		}
		c.scale(1, 0)
		synctest.Wait() // the removed task still runs
		c.scale(1, 1)
		c.wantOn(0)
		if _, others := c.locate(1); len(others) > 0 {
			t.Errorf("the new slot has copies on %v, want none", others)
		}
	})
}

func TestARollbackFindsAVolumeThatTheLastRevisionDidNotMount(t *testing.T) {
	runDataCluster(t, nil, func(c *dataCluster) {
		c.keepHistory(1)
		c.edit(1, &modelv1.TaskTemplate{}, nil)
		c.wantOn(0)
		c.edit(1, c.template, nil)
		c.wantOn(2)
	})
}

func TestThePlannerDoesNotChooseBetweenTwoCopiesForANewPin(t *testing.T) {
	runDataCluster(t, asCache, func(c *dataCluster) {
		c.moveToNodeOne()
		c.edit(1, pinnedTemplate(0, "db"), nil)
		c.pass(time.Minute)
		const want = "volume db has data on dev01, dev02; choose the node with: ctl volume create --opt pin=true --node NODE db"
		c.wantTasks(1, "waiting for the choice", c.tasks(1, func(t *store.Task) bool { return t.Reason == want }))
		c.write(&logv1.Operation{Op: &logv1.Operation_PutVolume{PutVolume: &modelv1.Volume{Id: idN(9, 0).Bytes(), Name: "db", Node: nodeID(2).Bytes()}}})
		c.wantOn(2)
	})
}

func TestASlotForgetsItsOldestCopiesButNotItsData(t *testing.T) {
	const nodes = maxRememberedCopies + 4
	runCluster(t, nodes, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		c := &dataCluster{tc, f, plainTemplate(0)}
		asCache(c.template)
		c.keepHistory(1)
		c.create(1, 1, func(_ *modelv1.Service, t *modelv1.TaskTemplate) { proto.Merge(t, c.template) })
		c.wantOn(0)
		f.crash = anyTask
		for n := range nodes - 1 {
			c.setAvailability(modelv1.Availability_AVAILABILITY_DRAIN, n)
			c.pass(20 * time.Second)
		}
		tasks := c.tasks(1, anyTask)
		if got := len(tasks[len(tasks)-1].Memory.GetCopies()); got != maxRememberedCopies+1 {
			t.Errorf("the slot remembers %d copies, want %d", got, maxRememberedCopies+1)
		}
		if data, _ := c.locate(1); data.Node != nodeID(0) {
			t.Errorf("the data is on %v, want dev00", data.Node)
		}
		c.wantTasks(1, "that protect the data from a removal", c.tasks(1, onNode(0, anyTask)))
	})
}

// plainTemplate returns a template that mounts the volume db without the option pin.
func plainTemplate(force uint64) *modelv1.TaskTemplate {
	t := pinnedTemplate(force, "db")
	t.Container.Mounts[0].VolumeOptions = nil
	return t
}

// TestDeletedTasksDoNotChangeWhereTheDataIs compares each slot with all tasks that it has ever had, in random histories.
// A swarm that begins below the floor is upgraded on the way.
func TestDeletedTasksDoNotChangeWhereTheDataIs(t *testing.T) {
	t.Parallel()
	for seed := range uint64(30) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				level := []uint32{3, 5, featurelevel.Floor}[seed%3]
				h := newDataHistory(t, seed, level)
				for step := range 300 {
					if level < featurelevel.Floor && step == 150 {
						h.write(&logv1.Operation{Op: &logv1.Operation_RaiseFeatureLevel{RaiseFeatureLevel: &logv1.RaiseFeatureLevel{Level: featurelevel.Floor}}})
					}
					h.randomChange()
					synctest.Wait()
					h.check(level == featurelevel.Floor)
				}
			})
		})
	}
}

// A dataHistory is a cluster in which service 1 has the volume db, and random things happen.
type dataHistory struct {
	*testCluster
	agents *fakeAgents
	rng    *rand.Rand

	recording sync.Mutex // guards all
	// all has the last state of each task, also after its deletion, until its slot is removed.
	all map[id.ID]*store.Task
}

const historyNodes, historySlots = 4, 2

func newDataHistory(t *testing.T, seed uint64, level uint32) *dataHistory {
	h := &dataHistory{testCluster: newTestClusterAt(t, level), rng: rand.New(rand.NewPCG(seed, 0)), all: make(map[id.ID]*store.Task)}
	for n := range historyNodes {
		h.node(n, nil)
	}
	h.agents = newFakeAgents(h.testCluster, historyNodes, h.rng)
	h.keepHistory([]int64{1, 5}[seed%2])
	h.create(1, 1, func(s *modelv1.Service, t *modelv1.TaskTemplate) {
		proto.Merge(t, plainTemplate(0))
		s.Spec.Update.FailureAction = modelv1.FailureAction_FAILURE_ACTION_ROLLBACK
		if level < 4 {
			s.Spec.Update.NoPrepare, s.Spec.Rollback = true, &modelv1.UpdateConfig{NoPrepare: true}
		}
	})
	h.before = func() error { h.record(); return nil }
	h.start()
	return h
}

func (h *dataHistory) record() {
	h.recording.Lock()
	defer h.recording.Unlock()
	for t := range h.store.Snapshot().Tasks() {
		if h.all[t.ID] = t; t.Desired == taskstate.Remove {
			maps.DeleteFunc(h.all, func(_ id.ID, o *store.Task) bool { return o.Slot == t.Slot && o.CreatedIndex <= t.CreatedIndex })
		}
	}
}

func (h *dataHistory) randomChange() {
	n, snap := h.rng.IntN(historyNodes), h.store.Snapshot()
	switch h.rng.IntN(30) {
	case 0:
		h.agents.up[n] = false
		h.setNodeState(n, modelv1.NodeState_NODE_STATE_DOWN)
	case 1, 2:
		h.agents.up[n] = true
		h.setNodeState(n, modelv1.NodeState_NODE_STATE_READY)
		synctest.Wait()
		h.node(n, func(n *modelv1.Node) { n.Spec.Availability = modelv1.Availability_AVAILABILITY_ACTIVE })
	case 3:
		h.node(n, func(n *modelv1.Node) { n.Spec.Availability = modelv1.Availability_AVAILABILITY_DRAIN })
	case 4:
		h.scale(1, []uint64{0, 1, 1, 1, historySlots, historySlots}[h.rng.IntN(6)])
	case 5:
		template := plainTemplate(h.rng.Uint64())
		if h.rng.IntN(6) == 0 {
			template = pinnedTemplate(h.rng.Uint64(), "db")
		} else if h.rng.IntN(2) == 0 { // so that the slot gets several copies
			asCache(template)
		}
		h.edit(1, template, func(s *modelv1.Service) { s.Spec.Update.Order = modelv1.UpdateOrder(1 + h.rng.IntN(2)) })
	case 6:
		h.agents.crash = []func(*store.Task) bool{nil, nil, anyTask, onNode(n, anyTask)}[h.rng.IntN(4)]
	case 7:
		h.agents.reject = []func(*store.Task) bool{nil, nil, anyTask, onNode(n, anyTask)}[h.rng.IntN(4)]
	case 8:
		if snap.VolumeByName("db") != nil {
			h.unpin("db")
		} else if h.rng.IntN(2) == 0 {
			h.write(&logv1.Operation{Op: &logv1.Operation_PutVolume{PutVolume: &modelv1.Volume{Id: id.New().Bytes(), Name: "db", Node: nodeID(n).Bytes()}}})
		}
	case 9, 10, 11, 12, 13:
		time.Sleep(time.Duration(1+h.rng.IntN(60)) * time.Second)
	default:
		h.agents.step()
	}
}

// check verifies the node of the data. With hasMemory, a slot must also know each node on which it has served.
func (h *dataHistory) check(hasMemory bool) {
	h.record()
	h.recording.Lock()
	defer h.recording.Unlock()
	for slot := uint64(1); slot <= historySlots; slot++ {
		data, others := h.locate(slot)
		served, used := &store.Task{}, &store.Task{}
		for _, t := range h.all {
			if t.Slot != slot || t.Node.IsZero() {
				continue
			}
			if mayHaveUsed(t) && t.CreatedIndex > used.CreatedIndex {
				used = t
			}
			if t.RanAt == 0 || t.Role != modelv1.TaskRole_TASK_ROLE_INCUMBENT {
				continue
			}
			if t.CreatedIndex > served.CreatedIndex {
				served = t
			}
			if hasMemory && t.Node != data.Node && !slices.Contains(others, t.Node) {
				h.t.Fatalf("slot %d has forgotten its copy on %v", slot, t.Node)
			}
		}
		want := served.Node
		if want.IsZero() {
			want = used.Node
		}
		if data.Node != want {
			h.t.Fatalf("the data of slot %d is on %v, want %v", slot, data.Node, want)
		}
	}
}
