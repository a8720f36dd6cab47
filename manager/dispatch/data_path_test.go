package dispatch

import (
	"fmt"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/manager/dispatch/clustertest"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A dataPathLeader has the leases of three nodes, and commits their statuses after each tick.
type dataPathLeader struct {
	*clustertest.Cluster
	leases  *leases
	now     time.Time
	reports [3]*dispatchv1.PeerReport
	dead    int // the node that sends no heartbeats, or 0
	writes  int
}

func newDataPathLeader(t *testing.T) *dataPathLeader {
	l := &dataPathLeader{Cluster: clustertest.New(t.Fatalf, 3, 0, 0), now: time.Unix(1000, 0)}
	for n := 1; n <= 3; n++ {
		l.observe(&logv1.NodeObservation{Node: clustertest.ID(n).Bytes(), Description: &modelv1.NodeDescription{
			Address: fmt.Sprint("10.9.0.", n), WireguardKey: []byte{byte(n)}, FeatureLevel: featurelevel.Floor,
		}})
	}
	l.elect()
	l.run(time.Minute)
	l.writes = 0
	return l
}

func (l *dataPathLeader) observe(o *logv1.NodeObservation) {
	l.Must(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: o}})
}

// elect forgets everything that is not stored.
func (l *dataPathLeader) elect() {
	l.leases = newLeases(defaultLease, true)
	for n := 1; n <= 3; n++ {
		l.leases.add(clustertest.ID(n), l.Snapshot().Node(clustertest.ID(n)).GetStatus())
	}
}

func (l *dataPathLeader) run(d time.Duration) {
	for range ticks(d) {
		l.now = l.now.Add(leaseTick)
		for i, report := range l.reports {
			if node := clustertest.ID(i + 1); i+1 != l.dead {
				l.leases.handle(livenessReport{node: node, boot: []byte("boot"), session: 1}, l.now)
				l.leases.nodes[node].health = sanitizeConditions(&dispatchv1.NodeConditions{Peers: report})
			}
		}
		l.leases.tick(l.now)
		l.leases.judgeDataPath(l.Snapshot(), l.now)
		for node := range l.leases.dirty {
			l.observe(&logv1.NodeObservation{Node: node.Bytes(), Status: l.leases.nodes[node].status})
			l.writes++
		}
		clear(l.leases.dirty)
	}
}

func (l *dataPathLeader) fault(n int) *modelv1.DataPathFault {
	return l.Snapshot().Node(clustertest.ID(n)).GetStatus().GetDataPathFault()
}

// loseThird lets the other nodes report node 3 as silent, one after the other.
func (l *dataPathLeader) loseThird() {
	l.reports[0] = &dispatchv1.PeerReport{Answering: []uint32{2}, Silent: []uint32{3}}
	l.run(3 * time.Second)
	l.reports[1] = &dispatchv1.PeerReport{Answering: []uint32{1}, Silent: []uint32{3}}
}

func (l *dataPathLeader) findThird() {
	l.reports[0], l.reports[1] = &dispatchv1.PeerReport{Answering: []uint32{2, 3}}, &dispatchv1.PeerReport{Answering: []uint32{1, 3}}
}

func TestAnUnreachableNodeCostsThreeWritesAndSurvivesAnElection(t *testing.T) {
	t.Parallel()
	l := newDataPathLeader(t)
	l.loseThird()
	if l.run(7 * time.Second); !l.fault(3).GetUnreachable() || l.fault(3).GetStuck() {
		t.Fatalf("after 7 s: got %v, want an unreachable node that keeps its tasks", l.fault(3))
	}
	if l.run(45 * time.Second); !l.fault(3).GetStuck() {
		t.Fatalf("after 52 s: got %v, want stuck", l.fault(3))
	}
	l.elect()
	l.run(time.Minute)
	l.reports = [3]*dispatchv1.PeerReport{} // all daemons restart
	l.run(time.Minute)
	l.findThird()
	if l.run(7 * time.Second); l.fault(3) != nil || l.writes != 3 {
		t.Errorf("after the repair: got %v after %d writes, want no fault after 3", l.fault(3), l.writes)
	}
}

func TestAHostThatDiesAndReturnsHasNoFaultOfTheDataPath(t *testing.T) {
	t.Parallel()
	l := newDataPathLeader(t)
	l.OnPublish = func() {
		for n := 1; n <= 3; n++ {
			if l.fault(n) != nil {
				t.Errorf("node %d has the fault %v", n, l.fault(n))
			}
		}
	}
	l.dead = 3
	l.run(12 * time.Second)
	l.loseThird()
	l.run(time.Minute)
	l.dead = 0
	l.run(11 * time.Second) // two handshakes
	l.findThird()
	l.run(time.Minute)
}

func TestTheFaultOfANodeNamesTheNodeWithTheSameAddress(t *testing.T) {
	t.Parallel()
	l := newDataPathLeader(t)
	if l.Snapshot().FeatureLevel() < featurelevel.Seventh {
		l.Must(&logv1.Operation{Op: &logv1.Operation_RaiseFeatureLevel{RaiseFeatureLevel: &logv1.RaiseFeatureLevel{Level: featurelevel.Seventh}}})
	}
	l.loseThird()
	for _, tt := range []struct{ address, want string }{{"10.9.0.3", ""}, {"10.9.0.2", "dev02"}} {
		for n, address := range map[int]string{2: "10.9.0.2", 3: tt.address} {
			l.observe(&logv1.NodeObservation{Node: clustertest.ID(n).Bytes(), Description: &modelv1.NodeDescription{
				Hostname: fmt.Sprint("dev0", n), Address: address, WireguardKey: []byte{byte(n)}, FeatureLevel: featurelevel.Floor,
			}})
		}
		if l.run(7 * time.Second); !l.fault(3).GetUnreachable() || l.fault(3).GetSameAddressAs() != tt.want || l.fault(2) != nil {
			t.Errorf("%s: got %v and %v, want only node 3 unreachable, with the address of %q", tt.address, l.fault(2), l.fault(3), tt.want)
		}
	}
}
