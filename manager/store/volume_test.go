package store

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var data1, data2 = num(1000), num(1001)

func opVolume(x id.ID, name string, node id.ID) *logv1.Operation {
	return &logv1.Operation{Op: &logv1.Operation_PutVolume{PutVolume: &modelv1.Volume{Id: x.Bytes(), Name: name, Node: node.Bytes()}}}
}

// place applies the plan of a leader that places a new task of web on node with a pinned volume. Without a
// name, the volume has to exist.
func place(s *Store, task id.ID, slot uint64, node, volume id.ID, name string) error {
	snap := s.Snapshot()
	plan := &logv1.ServicePlan{
		Service: web.Bytes(), Version: snap.Service(web).GetMeta().GetVersion(),
		Nodes: []*logv1.PlacementNode{{Node: node.Bytes(), Version: snap.Node(node).GetMeta().GetVersion()}},
		Slots: []*logv1.SlotPlan{{Create: &logv1.TaskCreate{Task: task.Bytes(), Revision: 1, Slot: slot, Node: 1, Volumes: []*modelv1.Volume{{Id: volume.Bytes(), Name: name}}}}},
	}
	return s.ApplyProto(snap.Index()+1, 0, []*logv1.Transaction{{Plans: []*logv1.ServicePlan{plan}}})[0]
}

func TestTheEntryThatPlacesATaskPinsItsVolume(t *testing.T) {
	t.Parallel()
	s := small(t)
	if err := place(s, task1, 1, node1, data1, "db"); err != nil {
		t.Fatal(err)
	}
	v := s.Snapshot().VolumeByName("db")
	if id.Of(v.GetId()) != data1 || id.Of(v.GetNode()) != node1 || v.GetUsed() {
		t.Errorf("volume %v, want %s on node %s, not used yet", v, data1, node1)
	}
	for what, err := range map[string]error{
		"a second volume with the name":   place(s, task2, 2, node2, data2, "db"),
		"a task on another node":          place(s, task2, 2, node2, data1, ""),
		"a task with a volume that ended": place(s, task2, 2, node1, data2, ""),
	} {
		if err == nil {
			t.Errorf("%s was accepted", what)
		}
	}
	if s.Snapshot().Task(task2) != nil {
		t.Error("a refused plan has left its task")
	}
	if err := place(s, task2, 2, node1, data1, ""); err != nil {
		t.Errorf("a task on the node with the data: %v", err)
	}
}

func TestAVolumeIsUsedOnceItsContainerWasCreated(t *testing.T) {
	t.Parallel()
	code := int32(0)
	for _, tt := range []struct {
		status *modelv1.TaskStatus
		want   bool
	}{
		{&modelv1.TaskStatus{State: taskstate.Preparing}, false},
		{&modelv1.TaskStatus{State: taskstate.Rejected}, false},
		{&modelv1.TaskStatus{State: taskstate.Shutdown}, false}, // stopped while the image was pulled
		{&modelv1.TaskStatus{State: taskstate.Shutdown, ExitCode: &code}, true},
		{&modelv1.TaskStatus{State: taskstate.Ready}, true},
		{&modelv1.TaskStatus{State: taskstate.Running}, true},
		{&modelv1.TaskStatus{State: taskstate.Failed}, true},
	} {
		s := small(t)
		if err := place(s, task1, 1, node1, data1, "db"); err != nil {
			t.Fatal(err)
		}
		must(t, s, opReport(task1, node1, tt.status))
		if got := s.Snapshot().Volume(data1).GetUsed(); got != tt.want {
			t.Errorf("after the report %v: used %v, want %v", tt.status, got, tt.want)
		}
	}
}

func TestAPinnedVolumeKeepsItsNode(t *testing.T) {
	t.Parallel()
	s := small(t)
	must(t, s, opVolume(data1, "db", node1))
	refused(t, s, "another node for a volume", opVolume(data1, "db", node2))
	refused(t, s, "another name for a volume", opVolume(data1, "other", node1))
	refused(t, s, "a second volume with the name", opVolume(data2, "db", node2))
	refused(t, s, "a volume on an unknown node", opVolume(data2, "log", num(99)))
	refused(t, s, "the removal of the node with the data", opDelete(KindNode, node1.Bytes()))
	if err := place(s, task1, 1, node1, data1, ""); err != nil {
		t.Fatal(err)
	}
	gone := opVolume(data1, "db", node1)
	gone.GetPutVolume().Removing = true
	refused(t, s, "the removal of a volume in use", gone)
	must(t, s, opReport(task1, node1, &modelv1.TaskStatus{State: taskstate.Shutdown}))
	must(t, s, gone)
	if err := place(s, task2, 2, node1, data1, ""); err == nil {
		t.Error("a task got a volume that is being removed")
	}
	must(t, s, opDelete(KindVolume, data1.Bytes()))
	must(t, s, opDelete(KindNode, node1.Bytes()))
}

func TestTheRemovalOfACompromisedNodeDoesNotWaitForItsVolumes(t *testing.T) {
	t.Parallel()
	s := small(t)
	must(t, s, opVolume(data1, "db", node1), opPutCluster(&modelv1.Cluster{
		Id: num(500).Bytes(), Condemnation: &modelv1.Condemnation{Nodes: []*modelv1.Condemned{{Node: node1.Bytes(), Remove: true}}}}))
	must(t, s, opDelete(KindNode, node1.Bytes()))
	if v := s.Snapshot().VolumeByName("db"); id.Of(v.GetNode()) != node1 {
		t.Errorf("volume %v, want it to stay on the removed node, so that no task starts without the data", v)
	}
}

// TestTwoLeadersNeverPinAVolumeTwice applies plans that each leader made from an old state, in any order.
func TestTwoLeadersNeverPinAVolumeTwice(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(rt *rapid.T) {
		s := small(t)
		nodes := []id.ID{node1, node2}
		known := map[string]id.ID{} // volumes by name, as an outdated plan knows them
		for n := range uint64(rapid.IntRange(2, 20).Draw(rt, "plans")) {
			name := fmt.Sprint("db-", rapid.IntRange(1, 3).Draw(rt, "name"))
			node := rapid.SampledFrom(nodes).Draw(rt, "node")
			if x, ok := known[name]; ok && rapid.Bool().Draw(rt, "knows the volume") {
				_ = place(s, num(2000+n), n+1, node, x, "") // a plan can conflict
			} else {
				_ = place(s, num(2000+n), n+1, node, num(3000+n), name)
			}
			for v := range s.Snapshot().Volumes() {
				known[v.GetName()] = id.Of(v.GetId())
			}
		}
		snap := s.Snapshot()
		var names []string
		for v := range snap.Volumes() {
			if slices.Contains(names, v.GetName()) {
				rt.Fatalf("volume %s exists twice", v.GetName())
			}
			names = append(names, v.GetName())
		}
		for task := range snap.Tasks() {
			for _, x := range task.Volumes {
				if v := snap.Volume(x); id.Of(v.GetNode()) != task.Node {
					rt.Fatalf("task %s is on node %s, its volume %v is not", task.ID, task.Node, v)
				}
			}
		}
	})
}

// putVolumeWith changes the record of data1 as a leader does.
func putVolumeWith(s *Store, change func(*modelv1.Volume)) error {
	v := proto.CloneOf(s.Snapshot().Volume(data1))
	change(v)
	return step(s, &logv1.Operation{Op: &logv1.Operation_PutVolume{PutVolume: v}})
}

func TestAMoveKeepsTasksFromAVolume(t *testing.T) {
	t.Parallel()
	s := small(t)
	if err := place(s, task1, 1, node1, data1, "db"); err != nil {
		t.Fatal(err)
	}
	begin := func(until int64) func(*modelv1.Volume) {
		return func(v *modelv1.Volume) {
			v.Move = &modelv1.VolumeMove{Id: num(7).Bytes(), To: node2.Bytes(), Until: until}
		}
	}
	end := func(v *modelv1.Volume) { v.Node, v.Move = node2.Bytes(), nil }
	if putVolumeWith(s, begin(math.MaxInt64)) == nil {
		t.Error("a volume that a task uses can be moved")
	}
	if putVolumeWith(s, end) == nil {
		t.Error("the node of a volume changed without a move")
	}
	must(t, s, opReport(task1, node1, &modelv1.TaskStatus{State: taskstate.Failed}))
	if err := putVolumeWith(s, begin(math.MaxInt64)); err != nil {
		t.Fatal(err)
	}
	if err := place(s, task2, 2, node1, data1, ""); err == nil || !strings.Contains(err.Error(), "is being moved") {
		t.Errorf("a task got a volume that is being moved: %v", err)
	}
	if putVolumeWith(s, func(v *modelv1.Volume) { v.Node, v.Move = node1.Bytes(), nil; v.Name = "other" }) == nil {
		t.Error("the name of a volume changed")
	}

	// Its command was lost, and a task has the volume again.
	if err := putVolumeWith(s, begin(0)); err != nil {
		t.Fatal(err)
	}
	if putVolumeWith(s, end) == nil {
		t.Error("a move has ended with the volume on the other node after its time")
	}
	if err := place(s, task2, 2, node1, data1, ""); err != nil {
		t.Fatalf("a task after an interrupted move: %v", err)
	}
	if putVolumeWith(s, end) == nil {
		t.Error("a move that was interrupted has ended with the volume on the other node")
	}
	must(t, s, opReport(task2, node1, &modelv1.TaskStatus{State: taskstate.Failed}))
	if err := errors.Join(putVolumeWith(s, begin(math.MaxInt64)), putVolumeWith(s, end)); err != nil {
		t.Fatal(err)
	}
	if v := s.Snapshot().Volume(data1); id.Of(v.GetNode()) != node2 || !v.GetUsed() {
		t.Errorf("volume %v, want it on the other node", v)
	}
	for v := range s.Snapshot().VolumesByNode(node1) {
		t.Errorf("the former node still has volume %v", v)
	}
}
