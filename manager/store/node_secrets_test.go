package store

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// opSecretVersion writes the secret with the id num(700+n). Empty data marks a stored one as replaced.
func opSecretVersion(n uint64, name, data string) *logv1.Operation {
	return &logv1.Operation{Op: &logv1.Operation_PutFile{PutFile: &modelv1.File{
		Id: num(700 + n).Bytes(), Kind: secretKind, Spec: &modelv1.FileSpec{Name: name}, Data: []byte(data), Removing: data == "",
	}}}
}

// storeWithSecrets has the secrets a and b. The tasks of the service db use a.
func storeWithSecrets(t *testing.T, level uint32) *Store {
	s := smallAt(t, level)
	revision := opRevision(db, 1)
	revision.GetPutRevision().Template.Secrets = []*modelv1.FileReference{{File: num(701).Bytes()}}
	must(t, s, opSecretVersion(1, "a", "one"), opSecretVersion(2, "b", "two"), revision)
	return s
}

// wantExposure compares the exposure of a node with names. "?" marks an uncertain version and "<" a previous one.
func wantExposure(t *testing.T, s *Store, node id.ID, want string) {
	t.Helper()
	e, marks := s.Snapshot().Exposure(s.Snapshot().Node(node)), func(holds bool, mark string) string { return map[bool]string{true: mark}[holds] }
	var words []string
	for _, x := range e.GetSecrets() {
		words = append(words, x.GetName()+marks(x.GetUncertain(), "?")+marks(x.GetPrevious(), "<"))
	}
	words = append(words, marks(e.GetIncomplete(), "incomplete"), marks(e.GetWasManager(), "manager"))
	if got := strings.Join(strings.Fields(strings.Join(words, " ")), " "); got != want {
		t.Errorf("exposure of node %s = %q, want %q", node.Short(), got, want)
	}
}

func TestANodeRemembersItsSecretsAfterItsTasksAreDeleted(t *testing.T) {
	t.Parallel()
	s := storeWithSecrets(t, featurelevel.Seventh)
	version := s.Snapshot().Version(KindNode, node1[:])
	pending := opTask(num(801), db, id.ID{}, 2)
	pending.GetCreateTask().Node = nil
	must(t, s, opTask(task1, db, node1, 1), pending)
	wantExposure(t, s, node2, "")
	if got := s.Snapshot().Version(KindNode, node1[:]); got != version {
		t.Errorf("the version of the node is %d, want %d, so that plans do not conflict", got, version)
	}
	must(t, s, opDecide(&logv1.Decide{Task: num(801).Bytes(), Node: node2.Bytes()}))
	must(t, s, opDelete(KindTask, task1.Bytes()), opDelete(KindTask, num(801).Bytes()), opNode(node1), opSeen(node2, &modelv1.NodeStatus{}, nil))
	wantExposure(t, s, node1, "a")
	wantExposure(t, s, node2, "a")
}

func TestARefusedPlacementRecordsNoSecret(t *testing.T) {
	t.Parallel()
	s := storeWithSecrets(t, featurelevel.Seventh)
	refused(t, s, "a task twice", opTask(task1, db, node1, 1), opTask(task1, db, node1, 1))
	wantExposure(t, s, node1, "")
}

func TestTheRecordOfANodeFollowsTheDataOfASecret(t *testing.T) {
	t.Parallel()
	s := storeWithSecrets(t, featurelevel.Seventh)
	must(t, s, opTask(task1, db, node1, 1), opDelete(KindTask, task1.Bytes()))
	must(t, s, opSecretVersion(3, "a", "new"), opSecretVersion(1, "a", ""))
	wantExposure(t, s, node1, "a<")
	must(t, s, opSecretVersion(4, "copy", "one"))
	wantExposure(t, s, node1, "a< copy")
	must(t, s, opDelete(KindSecret, num(701).Bytes()))
	wantExposure(t, s, node1, "copy")
	must(t, s, opDelete(KindSecret, num(704).Bytes()))
	if got := s.Snapshot().Node(node1).GetSecrets().GetVersions(); len(got) > 0 {
		t.Errorf("the node lists %d deleted versions, want none", len(got))
	}
}

func TestAFormerManagerKnowsTheSecretsOfItsTime(t *testing.T) {
	t.Parallel()
	s := storeWithSecrets(t, featurelevel.Seventh)
	witness := opMember(2, node2)
	witness.GetPutMember().Kind = modelv1.MemberKind_MEMBER_KIND_WITNESS
	must(t, s, opMember(1, node1), witness)
	wantExposure(t, s, node1, "a b manager")
	must(t, s, opDelete(KindMember, MemberKey(1)), opDelete(KindMember, MemberKey(2)), opSecretVersion(3, "later", "three"))
	wantExposure(t, s, node1, "a b manager")
	wantExposure(t, s, node2, "")
}

func TestSecretsFromTheUnknownPastOfANodeAreUncertain(t *testing.T) {
	t.Parallel()
	s := storeWithSecrets(t, featurelevel.Floor)
	must(t, s, opTask(task1, db, node1, 1), opMember(1, node2), opDelete(KindMember, MemberKey(1)))
	for n := range s.Snapshot().Nodes() {
		if n.GetSecrets() != nil {
			t.Errorf("below level 7, a node has the record %v, which older managers would lack", n.GetSecrets())
		}
	}
	wantExposure(t, s, node1, "a b? incomplete")
	must(t, s, &logv1.Operation{Op: &logv1.Operation_RaiseFeatureLevel{RaiseFeatureLevel: &logv1.RaiseFeatureLevel{Level: featurelevel.Seventh}}})
	must(t, s, opDelete(KindTask, task1.Bytes()), opSecretVersion(3, "c", "three"), opNode(num(9)))
	wantExposure(t, s, node1, "a b? incomplete")
	wantExposure(t, s, num(9), "")
	must(t, s, opHistory(featurelevel.Seventh, "restored"))
	must(t, s, opSecretVersion(4, "d", "four"))
	wantExposure(t, s, num(9), "a? b? c? incomplete")
}

func TestNodesRememberTheSecretsOfClusterVolumes(t *testing.T) {
	t.Parallel()
	s := diskStore(t, featurelevel.Seventh)
	controller := opRevision(diskService, 1)
	controller.GetPutRevision().Template.Container = &modelv1.ContainerSpec{CsiController: "disks"}
	must(t, s, controller, opNode(num(20)), opNode(num(21)), opTask(num(30), diskService, diskOtherNode, 1))
	must(t, s, opDisk(), opTask(num(31), diskService, num(20), 2))
	must(t, s, opDisk(diskDetached), opDelete(KindTask, num(30).Bytes()), opDelete(KindTask, num(31).Bytes()))
	for node, want := range map[id.ID]bool{diskNode: true, diskOtherNode: true, num(20): true, num(21): false} {
		if got := hasReceived(s.Snapshot().Node(node), diskSecret[:]); got != want {
			t.Errorf("node %s has received the secret: %v, want %v", node, got, want)
		}
	}
}

func TestTheTrailNamesEverySecretOfARemovedNode(t *testing.T) {
	t.Parallel()
	for level, want := range map[uint32]int{featurelevel.Floor: 0, featurelevel.Seventh: 72} {
		s := storeWithSecrets(t, level)
		for n := range uint64(70) {
			must(t, s, opSecretVersion(10+n, fmt.Sprint("key", n), "data"))
		}
		must(t, s, opMember(1, node1), opDelete(KindMember, MemberKey(1)))
		s.ApplyProto(1000, 1000e9, []*logv1.Transaction{auditedTransaction("RemoveNode", opDelete(KindNode, node1.Bytes()))})
		var named []string
		for _, r := range trail(t, s)[1:] {
			if r.Did != "RemoveNode" || len(r.Objects) != 1 || r.Objects[0].ID != node1.String() {
				t.Fatalf("got the record %+v, want the removal of the node", r)
			}
			for _, c := range r.Objects[0].Changes {
				named = append(named, c.Change+" "+c.Kind+" "+c.Value)
			}
		}
		if len(named) != want || want > 0 && (named[0] != "exposed secret a, version 1" || named[want-1] != "exposed secret key69, version 1") {
			t.Errorf("at level %d the trail names %q, want %d secrets", level, named, want)
		}
	}
}
