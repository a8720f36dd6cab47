package store

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func opExclusive(service id.ID, name string) *logv1.Operation {
	op := opService(service, name)
	op.GetPutService().GetSpec().Exclusive = true
	return op
}

func opLeaseEnded(node id.ID) *logv1.Operation {
	return &logv1.Operation{Op: &logv1.Operation_LeaseEnded{LeaseEnded: &logv1.LeaseEnded{Node: node.Bytes()}}}
}

func opFormerLeasesEnded(version uint64) *logv1.Operation {
	return &logv1.Operation{Op: &logv1.Operation_LeaseEnded{LeaseEnded: &logv1.LeaseEnded{ClusterVersion: version}}}
}

// exclusiveStore has the exclusive service web with task1 on node1, and the service db.
func exclusiveStore(t testing.TB) *Store {
	s := New()
	must(t, s, opPutCluster(&modelv1.Cluster{FeatureLevel: 2, History: []byte("first")}), opNode(node1), opNode(node2), opService(db, "db"),
		opExclusive(web, "web"), opRevision(web, 1), opRevision(db, 1))
	must(t, s, opTask(task1, web, node1, 1))
	return s
}

func TestAnExclusiveSlotGetsNoSecondContainer(t *testing.T) {
	t.Parallel()
	successor := opTask(task2, web, node2, 1)
	ends := map[string][]*logv1.Operation{
		"its container has ended":        {opReport(task1, node1, &modelv1.TaskStatus{State: taskstate.Failed})},
		"the leases of its node ended":   {opLeaseEnded(node1)},
		"the node ended, then came back": {opLeaseEnded(node1), opReport(task1, node1, &modelv1.TaskStatus{State: taskstate.Running})},
	}
	for why, end := range ends {
		s := exclusiveStore(t)
		refused(t, s, "a second task of the slot", successor)
		must(t, s, opTask(num(201), web, node2, 2), opTask(num(202), db, node2, 1)) // other slots are free
		must(t, s, opDecide(&logv1.Decide{Task: task1.Bytes(), Desired: taskstate.Shutdown}))
		refused(t, s, "a successor of a task that was only told to stop", successor)
		refused(t, s, "a successor while another node's leases ended", opLeaseEnded(node2), successor)
		must(t, s, end...)
		if s.Snapshot().MayRun(s.Snapshot().Task(task1)) {
			t.Errorf("%s: MayRun = true, want false", why)
		}
		if err := step(s, successor); err != nil {
			t.Errorf("%s: a successor: %v", why, err)
		}
	}
}

func TestATaskAfterTheEndOfTheLeasesMayRun(t *testing.T) {
	t.Parallel()
	s := exclusiveStore(t)
	must(t, s, opLeaseEnded(node1))
	must(t, s, opTask(task2, web, node1, 1))
	if snap := s.Snapshot(); snap.MayRun(snap.Task(task1)) || !snap.MayRun(snap.Task(task2)) {
		t.Errorf("MayRun = %v for the task before the end of the leases and %v for that after it, want false and true",
			snap.MayRun(snap.Task(task1)), snap.MayRun(snap.Task(task2)))
	}
	refused(t, s, "a third task", opTask(num(203), web, node2, 1))
}

func TestTheRecordOfARunningExclusiveTaskIsKept(t *testing.T) {
	t.Parallel()
	s := exclusiveStore(t)
	refused(t, s, "deleting the task", opDelete(KindTask, task1.Bytes()))
	refused(t, s, "deleting its node", opDelete(KindNode, node1.Bytes()))
	refused(t, s, "making the service an ordinary one", opService(web, "web"))
	refused(t, s, "making an ordinary service exclusive", opExclusive(db, "db"))
	must(t, s, opLeaseEnded(node1))
	must(t, s, opDelete(KindTask, task1.Bytes()), opDelete(KindNode, node1.Bytes()))
}

// TestACompromisedNodeIsRemovedAtOnce also checks that its containers can end before their successors start.
func TestACompromisedNodeIsRemovedAtOnce(t *testing.T) {
	t.Parallel()
	s := exclusiveStore(t)
	c := proto.CloneOf(s.Snapshot().Cluster())
	c.Condemnation = &modelv1.Condemnation{Nodes: []*modelv1.Condemned{{Node: node1.Bytes(), Remove: true}}}
	must(t, s, opPutCluster(c), opDelete(KindNode, node1.Bytes()), opPutCluster(proto.CloneOf(c)))
	refused(t, s, "a successor of the container on the removed node", opTask(task2, web, node2, 1))
	must(t, s, opTask(num(202), db, node2, 1))
	must(t, s, opFormerLeasesEnded(s.Snapshot().Cluster().GetMeta().GetVersion()))
	must(t, s, opTask(task2, web, node2, 1))
}

// TestALeaseForARestartOutlivesTheRecordOfItsNode: the record is removed, or a backup does not have it.
func TestALeaseForARestartOutlivesTheRecordOfItsNode(t *testing.T) {
	t.Parallel()
	length := int64(65 * time.Second)
	for name, forget := range map[string]func(*testing.T, *Store, *modelv1.Cluster){
		"a compromised node": func(t *testing.T, s *Store, c *modelv1.Cluster) {
			t.Helper()
			must(t, s, &logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: node1.Bytes(), Status: &modelv1.NodeStatus{RestartLease: length}}}})
			c.Condemnation = &modelv1.Condemnation{Nodes: []*modelv1.Condemned{{Node: node1.Bytes(), Remove: true}}}
			must(t, s, opPutCluster(c), opDelete(KindNode, node1.Bytes()))
		},
		"a restore": func(t *testing.T, s *Store, c *modelv1.Cluster) {
			t.Helper()
			c.History = []byte("second")
			must(t, s, opPutCluster(c))
		},
	} {
		s := exclusiveStore(t)
		forget(t, s, proto.CloneOf(s.Snapshot().Cluster()))
		if c := s.Snapshot().Cluster(); !c.GetFormerLeases() || c.GetLongestLease() != length {
			t.Errorf("after %s the cluster waits %v, want %v", name, time.Duration(c.GetLongestLease()), time.Duration(length))
		}
	}
}

func TestACompromisedNodeWithoutExclusiveContainersDelaysNothing(t *testing.T) {
	t.Parallel()
	s := exclusiveStore(t)
	c := proto.CloneOf(s.Snapshot().Cluster())
	c.Condemnation = &modelv1.Condemnation{Nodes: []*modelv1.Condemned{{Node: node2.Bytes(), Remove: true}}}
	must(t, s, opPutCluster(c), opDelete(KindNode, node2.Bytes()))
	if s.Snapshot().Cluster().GetFormerLeases() {
		t.Error("exclusive services wait for the leases of a node that had none of their containers")
	}
}

func TestShorterLeasesAreNotForgotten(t *testing.T) {
	t.Parallel()
	s := exclusiveStore(t)
	set := func(grace time.Duration) *modelv1.Cluster {
		c := proto.CloneOf(s.Snapshot().Cluster())
		c.Spec = &modelv1.ClusterSpec{ExclusiveGrace: int64(grace)}
		must(t, s, opPutCluster(c))
		return s.Snapshot().Cluster()
	}
	long := set(time.Minute)
	if long.GetLongestLease() != 0 {
		t.Errorf("longest lease after a higher setting = %v, want 0", time.Duration(long.GetLongestLease()))
	}
	set(30 * time.Second)
	short := set(time.Second)
	want := 70 * time.Second // 10 s, after which a node is down, and a minute
	if got := time.Duration(short.GetLongestLease()); got != want {
		t.Errorf("longest lease after two lower settings = %v, want %v", got, want)
	}
	must(t, s, opFormerLeasesEnded(long.GetMeta().GetVersion()))
	if s.Snapshot().Cluster().GetLongestLease() == 0 {
		t.Error("the end of the leases from an earlier setting ended those of a later one")
	}
	must(t, s, opFormerLeasesEnded(short.GetMeta().GetVersion()))
	if got := s.Snapshot().Cluster().GetLongestLease(); got != 0 {
		t.Errorf("longest lease after its end = %v, want 0", time.Duration(got))
	}
}

func TestARestoredClusterWaitsForFormerLeases(t *testing.T) {
	t.Parallel()
	s := exclusiveStore(t)
	if snap := s.Snapshot(); snap.AssignedState(snap.Task(task1)) != taskstate.Running {
		t.Error("the agent of a new task does not start it")
	}
	c := proto.CloneOf(s.Snapshot().Cluster())
	c.History = []byte("second")
	must(t, s, opPutCluster(c))
	// Since the backup, another node may have run a successor of the task, with a greater fencing token.
	if snap := s.Snapshot(); snap.MayRun(snap.Task(task1)) || snap.LeaseEnded(node1) < snap.Task(task1).CreatedIndex || snap.AssignedState(snap.Task(task1)) != taskstate.Shutdown {
		t.Error("the container of a task from before the restore may start again")
	}
	refused(t, s, "a container of an exclusive service after a restore", opTask(task2, web, node2, 1))
	must(t, s, opTask(num(202), db, node2, 1))
	must(t, s, opFormerLeasesEnded(s.Snapshot().Cluster().GetMeta().GetVersion()))
	must(t, s, opTask(task2, web, node2, 1))
}

func TestExclusiveServicesAreListed(t *testing.T) {
	t.Parallel()
	s := small(t)
	if s.Snapshot().HasExclusiveServices() {
		t.Error("HasExclusiveServices = true without any")
	}
	s = exclusiveStore(t)
	var names []string
	for svc := range s.Snapshot().ExclusiveServices() {
		names = append(names, svc.GetSpec().GetName())
	}
	if !s.Snapshot().HasExclusiveServices() || len(names) != 1 || names[0] != "web" {
		t.Errorf("HasExclusiveServices = %v, ExclusiveServices = %q, want true and web", s.Snapshot().HasExclusiveServices(), names)
	}
}
