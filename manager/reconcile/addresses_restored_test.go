package reconcile

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// unknownAddress begins the reason for a task that waits for nodes.
const unknownAddress = "addresses may be in use on a node that has not connected since the swarm was restored: "

// reportHistory reports that a node has applied assignments of a history.
func (tc *testCluster) reportHistory(n int, history []byte) {
	d := proto.CloneOf(tc.store.Snapshot().Node(nodeID(n)).GetDescription())
	d.History = history
	tc.write(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: nodeID(n).Bytes(), Description: d}}})
}

func TestAfterARestoreNoAddressIsGivenBeforeAllNodesHaveConnected(t *testing.T) {
	runCluster(t, 3, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.network(1, "10.0.1.0/24")
		tc.createIn(1, 1, 0, 1)
		f.settle(synctest.Wait)
		before := tc.tasks(1, running)
		tc.reportHistory(1, []byte("former"))
		tc.restore()
		tc.createIn(2, 1, 0, 1)
		tc.create(3, 1, nil)
		f.settle(synctest.Wait)
		tc.wantTasks(1, "running without a network", tc.tasks(3, running))
		tc.wantPending(2, unknownAddress+"dev00, dev01, dev02")
		tc.wantVirtualAddresses("before the nodes have connected", 2)
		tc.listVolumes(0, nil) // an agent that reports no history
		tc.listVolumes(1, nil) // before it has applied its assignments
		tc.reportHistory(2, tc.store.Snapshot().Cluster().GetHistory())
		tc.wantPending(2, unknownAddress+"dev01")
		tc.reportHistory(1, tc.store.Snapshot().Cluster().GetHistory())
		f.settle(synctest.Wait)
		tc.wantTasks(1, "running after the last report", tc.tasks(2, running))
		tc.wantVirtualAddresses("after the last report", 2, 1)
		if now := tc.tasks(1, running); len(before) != 1 || len(now) != 1 || now[0].ID != before[0].ID {
			t.Errorf("tasks %v of the older service run, want the same as before: %v", now, before)
		}
		tc.node(3, nil) // a new host has no containers
		tc.createIn(4, 1, 0, 1)
		f.settle(synctest.Wait)
		tc.wantTasks(1, "with an address while a new node has not connected", tc.tasks(4, func(t *store.Task) bool { return len(t.Attachments) == 1 }))
	})
}

func TestAfterARestoreALostNodeDelaysAddressesForOneLease(t *testing.T) {
	runCluster(t, 2, func(t *testing.T, tc *testCluster, f *fakeAgents) {
		tc.network(1, "10.0.1.0/24")
		tc.restore()
		f.up[1] = false
		tc.setNodeState(1, modelv1.NodeState_NODE_STATE_DOWN)
		tc.listVolumes(0, nil)
		tc.createIn(1, 1, 0, 1)
		time.Sleep(clusterspec.DefaultLease - time.Second)
		tc.wantPending(1, unknownAddress+"dev01")
		time.Sleep(time.Second)
		f.settle(synctest.Wait)
		tc.wantTasks(1, "running after one lease", tc.tasks(1, running))
		tc.wantVirtualAddresses("after one lease", 1, 1)
	})
}

// TestNoAddressIsGivenTwiceOverRestores restores backups that are older than running tasks, while nodes fail and return.
func TestNoAddressIsGivenTwiceOverRestores(t *testing.T) {
	t.Parallel()
	waited := make([]int, 20)
	t.Cleanup(func() {
		if !t.Failed() && slices.Max(waited) == 0 {
			t.Error("no task has waited for an address")
		}
	})
	for seed := range waited {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { waited[seed] = simulateRestores(t, uint64(seed)) })
		})
	}
}

const restoreNodes, restoreServices = 4, 3

// A restoreSim is a cluster whose hosts keep containers that the managers may have forgotten.
type restoreSim struct {
	*testCluster
	rng   *rand.Rand
	nodes [restoreNodes]restoreNode
	// restored is the index of the last restore.
	restored uint64
	waited   int
}

type restoreNode struct {
	connected bool
	lostSince time.Time
	// down is true from one lease after the loss until the node has connected again. The managers may then give its
	// addresses to others.
	down bool
	// history is that of the last applied assignments.
	history []byte
	// containers contains the addresses that the containers of each task use.
	containers map[id.ID][]store.Attachment
}

func simulateRestores(t *testing.T, seed uint64) (waited int) {
	s := &restoreSim{testCluster: newTestCluster(t), rng: rand.New(rand.NewPCG(seed, 1))}
	s.newHistory(0)
	for n := range restoreNodes {
		s.node(n, nil)
		s.nodes[n] = restoreNode{connected: true, containers: map[id.ID][]store.Attachment{}}
	}
	s.network(1, "10.0.1.0/27")
	for n := range restoreServices {
		s.createIn(n, 2, dnsrr, 1)
	}
	stop := s.start()
	backup := s.backup()
	for i := range 200 {
		n := s.rng.IntN(restoreNodes)
		switch s.rng.IntN(20) {
		case 0:
			backup = s.backup()
		case 1:
			stop()
			s.restoreBackup(backup, i+1)
			stop = s.start()
		case 2:
			s.disconnect(n)
		case 3, 4, 5:
			time.Sleep(time.Duration(s.rng.IntN(30)) * time.Second)
		case 6, 7, 8:
			s.scale(s.rng.IntN(restoreServices), uint64(s.rng.IntN(5)))
		case 9, 10, 11:
			s.connect(n)
		default:
			s.runTasks(n)
		}
		s.expire()
		synctest.Wait()
		s.check()
	}
	for range 5 {
		for n := range restoreNodes {
			s.connect(n)
			s.runTasks(n)
			synctest.Wait()
			s.check()
		}
		time.Sleep(2 * store.AddressQuarantine)
		synctest.Wait()
	}
	for n := range restoreServices {
		want := s.store.Snapshot().Service(serviceID(n)).GetSpec().GetReplicated().GetReplicas()
		s.wantTasks(int(want), fmt.Sprintf("of service %d running in the end", n), s.tasks(n, running))
	}
	stop()
	return s.waited
}

func (s *restoreSim) newHistory(n int) {
	c := proto.CloneOf(s.store.Snapshot().Cluster())
	c.History = fmt.Append(nil, "history ", n)
	s.write(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: c}})
}

func (s *restoreSim) backup() []byte {
	var b bytes.Buffer
	if err := s.store.Snapshot().Encode(&b); err != nil {
		s.t.Fatal(err)
	}
	return b.Bytes()
}

// restoreBackup replaces the state by an earlier one. All nodes must connect again.
func (s *restoreSim) restoreBackup(backup []byte, history int) {
	if err := s.store.Restore(bytes.NewReader(backup)); err != nil {
		s.t.Fatal(err)
	}
	s.newHistory(history)
	s.restored = s.store.Snapshot().Index()
	for n := range restoreNodes {
		s.nodes[n].connected, s.nodes[n].down = true, false // until now
		s.disconnect(n)
	}
}

func (s *restoreSim) setState(n int, state modelv1.NodeState) {
	status := &modelv1.NodeStatus{State: state}
	if state != modelv1.NodeState_NODE_STATE_READY {
		status.LostSince = s.nodes[n].lostSince.UnixNano()
	}
	s.write(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: nodeID(n).Bytes(), Status: status}}})
}

func (s *restoreSim) disconnect(n int) {
	if s.nodes[n].connected {
		s.nodes[n].connected, s.nodes[n].lostSince = false, s.store.Now()
		s.setState(n, modelv1.NodeState_NODE_STATE_UNKNOWN)
	}
}

// expire ends the leases of nodes that were lost.
func (s *restoreSim) expire() {
	for n := range s.nodes {
		v := &s.nodes[n]
		if !v.connected && !v.down && s.store.Now().Sub(v.lostSince) >= clusterspec.DefaultLease {
			v.down = true
			s.setState(n, modelv1.NodeState_NODE_STATE_DOWN)
		}
	}
}

// connect opens a session. The first description arrives before the node has applied its assignments.
func (s *restoreSim) connect(n int) {
	if v := &s.nodes[n]; !v.connected {
		v.connected = true
		s.setState(n, modelv1.NodeState_NODE_STATE_READY)
		s.reportHistory(n, v.history)
	}
}

// runTasks applies the assignments of a connected node.
func (s *restoreSim) runTasks(n int) {
	v := &s.nodes[n]
	if !v.connected {
		return
	}
	snap := s.store.Snapshot()
	for x := range v.containers {
		if t := snap.Task(x); t == nil || t.Terminal() || t.Node != nodeID(n) {
			delete(v.containers, x)
		}
	}
	for t := range snap.TasksByNode(nodeID(n)) {
		switch {
		case t.Terminal():
		case t.Desired > taskstate.Running:
			delete(v.containers, t.ID)
			s.report(t, taskstate.Shutdown)
		case snap.OnlyContinues(t) && v.containers[t.ID] == nil:
			s.report(t, taskstate.Orphaned)
		default:
			v.containers[t.ID] = t.Attachments
			if t.Observed < taskstate.Running {
				s.report(t, taskstate.Running)
			}
		}
	}
	v.down, v.history = false, snap.Cluster().GetHistory()
	s.reportHistory(n, v.history)
}

// check fails the test if a new task has the address of another container.
func (s *restoreSim) check() {
	s.t.Helper()
	given := map[store.Attachment]*store.Task{}
	for t := range s.store.Snapshot().Tasks() {
		switch {
		case t.Terminal():
		case t.Node.IsZero():
			if strings.Contains(t.Reason, unknownAddress) {
				s.waited++
			}
		case t.CreatedIndex > s.restored:
			for _, a := range t.Attachments {
				given[a] = t
			}
		}
	}
	for n, v := range s.nodes {
		if v.down {
			continue
		}
		for x, addresses := range v.containers {
			for _, a := range addresses {
				if t := given[a]; t != nil && t.ID != x {
					s.t.Fatalf("task %s got address %s, which the container of task %s uses on node %d", t.ID, a.Addr(), x, n)
				}
			}
		}
	}
}
