package store

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var diskID, diskNode, diskOtherNode, diskService, diskSecret = num(1), num(2), num(3), num(4), num(5)

func opDiskCluster(c *modelv1.Cluster) *logv1.Operation {
	c.Id = num(9).Bytes()
	return &logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: c}}
}

func opDiskSecret(removing bool) *logv1.Operation {
	return &logv1.Operation{Op: &logv1.Operation_PutFile{PutFile: &modelv1.File{Id: diskSecret[:], Kind: modelv1.FileKind_FILE_KIND_SECRET, Removing: removing}}}
}

// opDisk writes the volume "data", which is attached to diskNode, after the changes.
func opDisk(changes ...func(*modelv1.ClusterVolume)) *logv1.Operation {
	v := &modelv1.ClusterVolume{
		Id: diskID[:], Info: &modelv1.ClusterVolumeInfo{Handle: "disk"},
		Spec:        &modelv1.ClusterVolumeSpec{Name: "data", Driver: "disks", Secrets: []*modelv1.VolumeSecret{{Name: "token", Secret: diskSecret[:]}}},
		Attachments: []*modelv1.VolumeAttachment{{Id: num(6).Bytes(), Node: diskNode[:], State: volumespec.Attached}},
	}
	for _, change := range changes {
		change(v)
	}
	return &logv1.Operation{Op: &logv1.Operation_PutClusterVolume{PutClusterVolume: v}}
}

func diskDetached(v *modelv1.ClusterVolume) { v.Attachments = nil }
func diskRemoving(v *modelv1.ClusterVolume) { v.Removing = true }

func opDiskTask(n uint64) *logv1.Operation {
	op := opTask(num(n), diskService, diskNode, n)
	op.GetCreateTask().ClusterVolumes = [][]byte{diskID[:]}
	return op
}

func diskStore(t *testing.T, level uint32) *Store {
	s := New()
	must(t, s, opDiskCluster(&modelv1.Cluster{FeatureLevel: level}), opNode(diskNode), opNode(diskOtherNode), opService(diskService, "db"), opDiskSecret(false))
	return s
}

func TestAClusterVolumeNeedsLevel5(t *testing.T) {
	refused(t, diskStore(t, 4), "a cluster volume at level 4", opDisk())
}

func TestApplyKeepsTheRulesOfAClusterVolume(t *testing.T) {
	s := diskStore(t, 5)
	pin := func(n uint64, name string) *logv1.Operation {
		return &logv1.Operation{Op: &logv1.Operation_PutVolume{PutVolume: &modelv1.Volume{Id: num(n).Bytes(), Name: name, Node: diskOtherNode[:]}}}
	}
	second := func(scope modelv1.VolumeAccess_Scope, node id.ID) *logv1.Operation {
		return opDisk(func(v *modelv1.ClusterVolume) {
			v.Spec.Access = &modelv1.VolumeAccess{Scope: scope}
			v.Attachments = append(v.Attachments, &modelv1.VolumeAttachment{Id: num(7).Bytes(), Node: node[:], State: volumespec.Attaching})
		})
	}
	must(t, s, opDisk(), pin(20, "pinned"))
	for what, op := range map[string]*logv1.Operation{
		"a second node of a single volume": second(modelv1.VolumeAccess_SCOPE_SINGLE, diskOtherNode),
		"two attachments to a node":        second(modelv1.VolumeAccess_SCOPE_MULTI, diskNode),
		"an unknown node":                  second(modelv1.VolumeAccess_SCOPE_MULTI, num(99)),
		"an earlier state":                 opDisk(func(v *modelv1.ClusterVolume) { v.Attachments[0].State = volumespec.Attaching }),
		"a moved attachment":               opDisk(func(v *modelv1.ClusterVolume) { v.Attachments[0].Node = diskOtherNode[:] }),
		"another handle":                   opDisk(func(v *modelv1.ClusterVolume) { v.Info = nil }),
		"another name":                     opDisk(func(v *modelv1.ClusterVolume) { v.Spec.Name = "other" }),
		"a second volume with the name":    opDisk(func(v *modelv1.ClusterVolume) { v.Id = num(21).Bytes() }),
		"the name of a pinned volume":      opDisk(func(v *modelv1.ClusterVolume) { v.Id, v.Spec.Name = num(21).Bytes(), "pinned" }),
		"an unknown secret":                opDisk(func(v *modelv1.ClusterVolume) { v.Spec.Secrets[0].Secret = num(99).Bytes() }),
		"a pinned volume with its name":    pin(21, "data"),
		"the removal of its secret":        opDiskSecret(true),
		"the deletion of its secret":       opDelete(KindSecret, diskSecret[:]),
		"the deletion of its node":         opDelete(KindNode, diskNode[:]),
		"its deletion while attached":      opDelete(KindClusterVolume, diskID[:]),
	} {
		refused(t, s, what, op)
	}
	must(t, s, second(modelv1.VolumeAccess_SCOPE_MULTI, diskOtherNode))
	must(t, s, opDisk(diskDetached), opDelete(KindNode, diskNode[:]), opDelete(KindClusterVolume, diskID[:]), opDelete(KindSecret, diskSecret[:]))
}

func TestATaskAndTheRemovalOfItsClusterVolumeExcludeEachOther(t *testing.T) {
	s := diskStore(t, 5)
	refused(t, s, "a task without its volume", opDiskTask(10))
	must(t, s, opDisk(diskDetached), opDiskTask(10))
	refused(t, s, "a removal", opDisk(diskDetached, diskRemoving))
	refused(t, s, "a deletion", opDelete(KindClusterVolume, diskID[:]))
	must(t, s, opDisk(), opDecide(&logv1.Decide{Task: num(10).Bytes(), Desired: taskstate.Shutdown}))
	refused(t, s, "a removal while the task stops", opDisk(diskRemoving))
	must(t, s, opDisk(diskDetached, diskRemoving))
	refused(t, s, "a task during the removal", opDiskTask(11))
}

func TestUsedCoversEachTaskThatMayHaveUsedAnAttachment(t *testing.T) {
	s := diskStore(t, 5)
	check := func(when string, want uint64) {
		t.Helper()
		if got := s.Snapshot().ClusterVolume(diskID).GetAttachments()[0].GetUsed(); got != want {
			t.Errorf("%s: used = %d, want %d", when, got, want)
		}
	}
	must(t, s, opDisk(func(v *modelv1.ClusterVolume) { v.Attachments[0].State = volumespec.Attaching }), opDiskTask(10))
	check("while attaching", 0)
	must(t, s, opDisk())
	check("with an earlier task", s.Snapshot().Task(num(10)).CreatedIndex)
	must(t, s, opDiskTask(11))
	last := s.Snapshot().Index()
	check("with a later task", last)
	must(t, s, opDelete(KindTask, num(11).Bytes()), opDisk())
	check("without its record", last)
}

func TestAPlacementConflictsWithADetachThatHasNotReadIt(t *testing.T) {
	s := diskStore(t, 5)
	must(t, s, opTask(num(10), diskService, id.ID{}, 1)) // older than used, which therefore does not change
	must(t, s, opDisk())
	snap := s.Snapshot()
	detach, v := newTx(snap), proto.CloneOf(snap.ClusterVolume(diskID))
	v.Attachments[0].State = volumespec.Detaching
	if err := detach.PutClusterVolume(v); err != nil {
		t.Fatal(err)
	}
	place := &logv1.TaskUpdate{Task: num(10).Bytes(), Version: snap.Task(num(10)).DecidedIndex, Node: 1, ClusterVolumes: [][]byte{diskID[:]}}
	plan := &logv1.ServicePlan{
		Service: diskService[:], Version: 1, Nodes: []*logv1.PlacementNode{{Node: diskNode[:], Version: 1}}, Slots: []*logv1.SlotPlan{{Updates: []*logv1.TaskUpdate{place}}},
	}
	got := s.ApplyProto(snap.Index()+1, 0, []*logv1.Transaction{{Plans: []*logv1.ServicePlan{plan}}, transaction(detach.finish())})
	if got[0] != nil || got[1] == nil {
		t.Errorf("the placement: %v; the detach: %v; want only the detach refused", got[0], got[1])
	}
}

func TestACompromisedNodeIsRemovedAndItsAttachmentStays(t *testing.T) {
	s := diskStore(t, 5)
	condemned := &modelv1.Condemnation{Nodes: []*modelv1.Condemned{{Node: diskNode[:], Remove: true}}}
	must(t, s, opDisk(), opDiskCluster(&modelv1.Cluster{Condemnation: condemned}), opDelete(KindNode, diskNode[:]))
	if got := s.Snapshot().ClusterVolume(diskID).GetAttachments(); len(got) != 1 {
		t.Errorf("attachments = %v, want one", got)
	}
	must(t, s, opDisk(func(v *modelv1.ClusterVolume) { v.Attachments[0].HostOff = true }))
}

func TestTheAuditTrailNamesTheDecisionsAboutAClusterVolume(t *testing.T) {
	s := diskStore(t, 5)
	for _, tt := range []struct {
		op   *logv1.Operation
		want string
	}{
		{opDisk(), "made, driver disks, secret token"},
		{opDisk(func(v *modelv1.ClusterVolume) { v.Attachments[0].HostOff = true }), "node " + diskNode.String() + " confirmed as off"},
		{opDisk(diskDetached, diskRemoving), "to be removed with its data, attachment to node " + diskNode.String() + " dropped"},
	} {
		before := s.Snapshot()
		must(t, s, tt.op)
		if _, words := kinds[KindClusterVolume].describe(before.state, s.Snapshot().state, diskID[:]); strings.Join(words, ", ") != tt.want {
			t.Errorf("got %q, want %q", words, tt.want)
		}
	}
}
