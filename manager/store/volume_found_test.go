package store

import (
	"errors"
	"math"
	"slices"
	"testing"

	"github.com/skep-project/skep/internal/id"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// opHistory writes the cluster with another history, as a restore does.
func opHistory(level uint32, history string) *logv1.Operation {
	return opPutCluster(&modelv1.Cluster{Id: num(500).Bytes(), FeatureLevel: level, History: []byte(history)})
}

// opLists reports the pinned volumes of a node.
func opLists(node id.ID, volumes map[string]id.ID) *logv1.Operation {
	d := &modelv1.NodeDescription{Volumes: map[string][]byte{}}
	for name, x := range volumes {
		d.Volumes[name] = x.Bytes()
	}
	return opSeen(node, nil, d)
}

func TestTheFirstListAfterARestoreAddsTheUnknownVolumes(t *testing.T) {
	t.Parallel()
	s := small(t)
	must(t, s, opHistory(2, "one"))
	must(t, s, opVolume(data1, "known", node1), opLists(node1, map[string]id.ID{"known": data1, "unpinned": num(1002)}))
	if s.Snapshot().AwaitsVolumes(s.Snapshot().Node(node1)) || s.Snapshot().VolumeByName("unpinned") != nil {
		t.Error("the first history waits for lists of volumes, or adds volumes from them")
	}

	must(t, s, opHistory(2, "two"))
	must(t, s, opSeen(node1, nil, &modelv1.NodeDescription{VolumesUnknown: true}))
	if !s.Snapshot().AwaitsVolumes(s.Snapshot().Node(node1)) {
		t.Error("a node that could not list its volumes counts as one that did")
	}
	must(t, s, opHistory(2, "three"), opLists(node2, nil))
	must(t, s, opLists(node1, map[string]id.ID{"known": data1, "new": num(1003)}))
	v := s.Snapshot().VolumeByName("new")
	if id.Of(v.GetId()) != num(1003) || id.Of(v.GetNode()) != node1 || !v.GetUsed() || !v.GetFound() {
		t.Errorf("volume %v, want the one that node %s has", v, node1)
	}
	if s.Snapshot().VolumeByName("known").GetFound() || s.Snapshot().AwaitsVolumes(s.Snapshot().Node(node1)) {
		t.Error("the known volume has changed, or the state still waits for the node")
	}

	must(t, s, opDelete(KindVolume, num(1003).Bytes()))
	must(t, s, opLists(node1, map[string]id.ID{"new": num(1003)}))
	if s.Snapshot().VolumeByName("new") != nil {
		t.Error("a later list has restored a pin that an operator had ended")
	}
}

// TestAPinThatEndedBeforeTheBackupStaysEnded: the data of such a volume stays on its node.
func TestAPinThatEndedBeforeTheBackupStaysEnded(t *testing.T) {
	t.Parallel()
	s, volumes := small(t), map[string]id.ID{"db": data1}
	must(t, s, opHistory(2, "one"), opLists(node1, volumes))
	must(t, s, opHistory(2, "two"))
	must(t, s, opLists(node1, volumes))
	if v := s.Snapshot().VolumeByName("db"); v != nil {
		t.Errorf("the restored swarm has pinned %v again", v)
	}
}

func TestDataOnTwoNodesIsKeptUntilATaskIsPlaced(t *testing.T) {
	t.Parallel()
	s := small(t)
	must(t, s, opHistory(2, "one"))
	must(t, s, opHistory(2, "two"))
	must(t, s, opLists(node1, map[string]id.ID{"db": data1}))
	must(t, s, opLists(node2, map[string]id.ID{"db": data2}))
	v := s.Snapshot().VolumeByName("db")
	if id.Of(v.GetNode()) != node1 || !slices.EqualFunc(v.GetAlsoOn(), []id.ID{node2}, func(b []byte, x id.ID) bool { return id.Of(b) == x }) {
		t.Errorf("volume %v, want both nodes", v)
	}
	if err := place(s, task1, 1, node1, data1, ""); err != nil {
		t.Fatal(err)
	}
	if v := s.Snapshot().VolumeByName("db"); v.GetFound() || len(v.GetAlsoOn()) > 0 {
		t.Errorf("volume %v after a task was placed, want an ordinary one", v)
	}
}

// TestARestoreFindsAVolumeThatHasMoved from node1 to node2 after the backup.
func TestARestoreFindsAVolumeThatHasMoved(t *testing.T) {
	t.Parallel()
	has, none := map[string]id.ID{"db": data1}, map[string]id.ID{}
	for _, tt := range []struct {
		name  string
		lists []*logv1.Operation // the first ones after the restore
		want  id.ID
		also  int // other nodes, of which an operator must choose one
	}{
		{"the old node reports first", []*logv1.Operation{opLists(node1, none), opLists(node2, has)}, node2, 0},
		{"the new node reports first", []*logv1.Operation{opLists(node2, has), opLists(node1, none)}, node2, 0},
		{"the old node does not report", []*logv1.Operation{opLists(node2, has)}, node1, 1},
		{"both have the data", []*logv1.Operation{opLists(node1, has), opLists(node2, has)}, node1, 1},
		{"both have the data, the new node reports first", []*logv1.Operation{opLists(node2, has), opLists(node1, has)}, node1, 1},
		{"it has not moved", []*logv1.Operation{opLists(node2, none), opLists(node1, has)}, node1, 0},
	} {
		s := small(t)
		must(t, s, opHistory(2, "one"), opVolume(data1, "db", node1), opLists(node1, has))
		must(t, s, opHistory(2, "two"))
		for _, op := range tt.lists {
			must(t, s, op)
		}
		if v := s.Snapshot().Volume(data1); id.Of(v.GetNode()) != tt.want || len(v.GetAlsoOn()) != tt.also {
			t.Errorf("%s: volume %v, want node %s and %d others", tt.name, v, tt.want, tt.also)
		}
	}
}

func TestAHostThatJoinedAgainOffersItsVolumes(t *testing.T) {
	t.Parallel()
	down := &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_DOWN}
	s, known, volumes := small(t), num(20), map[string]id.ID{"db": data1, "unpinned": data2}
	must(t, s, opHistory(2, "one"), opNode(known), opLists(known, nil))
	must(t, s, opVolume(data1, "db", node1), opLists(node1, volumes))
	wantOn := func(when string, node id.ID) {
		t.Helper()
		if v := s.Snapshot().VolumeByName("db"); id.Of(v.GetNode()) != node || id.Of(v.GetId()) != data1 {
			t.Errorf("%s, the volume is %v, want %s on node %s", when, v, data1, node)
		}
		if s.Snapshot().VolumeByName("unpinned") != nil {
			t.Errorf("%s, a volume is pinned again whose pin had ended", when)
		}
	}
	must(t, s, opLists(node2, volumes))
	wantOn("while its node is up", node1)
	must(t, s, opSeen(node1, down, nil))
	must(t, s, opLists(known, volumes))
	wantOn("after a node that was there before has listed a copy", node1)
	again := num(21)
	must(t, s, opNode(again))
	must(t, s, opLists(again, map[string]id.ID{"db": data2}))
	wantOn("after a new node has listed other data", node1)
	again = num(22)
	must(t, s, opNode(again))
	must(t, s, opLists(again, volumes))
	wantOn("after its host has joined again", again)
	must(t, s, opDelete(KindNode, node1.Bytes()))
	refused(t, s, "the removal of the new node with the data", opDelete(KindNode, again.Bytes()))
}

// TestAnOldCopyIsNotOffered: the host that had a volume before its move can still have the old data.
func TestAnOldCopyIsNotOffered(t *testing.T) {
	t.Parallel()
	s := small(t)
	must(t, s, opHistory(2, "one"), opVolume(data1, "db", node1))
	to := &modelv1.VolumeMove{To: node2.Bytes(), Until: math.MaxInt64}
	if err := errors.Join(putVolumeWith(s, func(v *modelv1.Volume) { v.Move = to }),
		putVolumeWith(s, func(v *modelv1.Volume) { v.Node, v.Move = node2.Bytes(), nil })); err != nil {
		t.Fatal(err)
	}
	again := num(21)
	must(t, s, opSeen(node2, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_DOWN}, nil), opNode(again), opLists(again, map[string]id.ID{"db": data1}))
	if v := s.Snapshot().Volume(data1); id.Of(v.GetNode()) != node2 {
		t.Errorf("the volume is on node %s, want %s", id.Of(v.GetNode()), node2)
	}
}

func TestARestoreAtFeatureLevelOneWaitsForNoNode(t *testing.T) {
	t.Parallel()
	s := New()
	must(t, s, opHistory(1, "one"), opNode(node1))
	must(t, s, opHistory(1, "two"))
	must(t, s, opLists(node1, map[string]id.ID{"db": data1}))
	if snap := s.Snapshot(); snap.Cluster().GetHistoryIndex() != 0 || snap.Node(node1).GetVolumesIndex() != 0 || snap.VolumeByName("db") != nil {
		t.Errorf("cluster %v, node %v: want the state of feature level 1", snap.Cluster(), snap.Node(node1))
	}
}
