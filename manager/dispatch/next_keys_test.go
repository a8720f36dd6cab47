package dispatch

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/dispatch/clustertest"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A keyHost is a model of a node that replaces its WireGuard key.
type keyHost struct {
	// key and next are saved on disk. used is the key in the kernel.
	key, next, used string
	// peers contains the keys that the host accepts from each node, as of the index applied; nil before
	// the first session.
	peers   map[int][]string
	applied uint64
}

// A keyCluster has a leader with the real state and decisions, and models of the nodes.
type keyCluster struct {
	*clustertest.Cluster
	leases *leases
	keys   nextKeys
	hosts  []*keyHost
	made   int // number of keys
}

func newKeyCluster(fail func(string, ...any), nodes int) *keyCluster {
	c := &keyCluster{Cluster: clustertest.New(fail, nodes, 0, 0)}
	c.elect()
	for n := range nodes {
		key := c.newKey()
		c.hosts = append(c.hosts, &keyHost{key: key, used: key})
		c.report(n)
	}
	return c
}

func (c *keyCluster) newKey() string {
	c.made++
	return fmt.Sprint("key", c.made)
}

// elect replaces the leader by one that knows only the state.
func (c *keyCluster) elect() {
	c.leases, c.keys = newLeases(defaultLease, false), nil
	for n := range c.Snapshot().Nodes() {
		x, _ := id.FromBytes(n.GetId())
		c.leases.add(x, n.GetStatus())
	}
}

// report commits the keys of a node, as reportWireGuardKeys in package node sends them.
func (c *keyCluster) report(n int) {
	h := c.hosts[n]
	next := h.key
	if next == h.used {
		next = h.next
	}
	c.Must(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: clustertest.ID(n + 1).Bytes(),
		Description: &modelv1.NodeDescription{Address: fmt.Sprint("10.9.0.", n+1), WireguardKey: []byte(h.used), WireguardNextKey: []byte(next)}}}})
}

// deliver gives a node the newest keys of the others.
func (c *keyCluster) deliver(n int) {
	snap := c.Snapshot()
	h := c.hosts[n]
	h.peers, h.applied = map[int][]string{}, snap.Index()
	for other := range c.hosts {
		if p := snap.Node(clustertest.ID(other + 1)).GetDescription(); other != n {
			h.peers[other] = []string{string(p.GetWireguardKey()), string(p.GetWireguardNextKey())}
		}
	}
}

func (c *keyCluster) heartbeat(n int) {
	c.leases.handle(livenessReport{node: clustertest.ID(n + 1), boot: []byte("boot"), session: 1, applied: c.hosts[n].applied}, time.Unix(1, 0))
}

// share lets the leader decide, and commits its decisions.
func (c *keyCluster) share(now time.Time) {
	c.keys.share(c.Snapshot(), c.leases, now)
	shared := 0
	for _, s := range c.leases.takeChanges() {
		if !bytes.Equal(s.status.GetWireguardSharedKey(), c.Snapshot().Node(s.node).GetStatus().GetWireguardSharedKey()) {
			shared++
		}
		c.Must(nodeObservationOp(s.node, s.status, nil))
	}
	if shared > 1 {
		c.Fail("%d nodes change their keys at the same moment, want one", shared)
	}
}

// permit tells a node which of its keys all nodes have, as of a snapshot that can be old.
func (c *keyCluster) permit(n int, snap *store.Snapshot) {
	h := c.hosts[n]
	if shared := string(desiredState(snap, clustertest.ID(n+1), 0).GetWireguardSharedKey()); shared != "" && shared == h.next {
		h.key, h.next = h.next, ""
	}
}

// check fails if a node uses a key that another one does not accept.
func (c *keyCluster) check() {
	for n, h := range c.hosts {
		for other, o := range c.hosts {
			if other != n && o.peers != nil && !slices.Contains(o.peers[n], h.used) {
				c.Fail("node %d uses %s, but node %d accepts only %v from it", n+1, h.used, other+1, o.peers[n])
			}
		}
	}
}

// TestAKeyIsReplacedWithoutLosingANode runs the steps of the replacement in any order, with messages that
// arrive late, nodes without a manager, crashes of daemons and new leaders.
func TestAKeyIsReplacedWithoutLosingANode(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(r *rapid.T) {
		c := newKeyCluster(r.Fatalf, 3)
		for n := range c.hosts {
			c.deliver(n)
		}
		old := []*store.Snapshot{c.Snapshot()}
		for range rapid.IntRange(1, 80).Draw(r, "steps") {
			n := rapid.IntRange(0, len(c.hosts)-1).Draw(r, "node")
			h := c.hosts[n]
			switch rapid.SampledFrom([]string{"renew", "report", "deliver", "deliver", "heartbeat", "heartbeat", "share", "permit", "use", "restart", "elect"}).Draw(r, "step") {
			case "renew":
				h.next = c.newKey()
			case "report":
				c.report(n)
			case "deliver":
				c.deliver(n)
			case "heartbeat":
				c.heartbeat(n)
			case "share":
				c.share(time.Unix(1, 0))
			case "permit":
				c.permit(n, rapid.SampledFrom(old[max(0, len(old)-5):]).Draw(r, "snapshot"))
			case "use":
				h.used = h.key
			case "restart": // the daemon changes the kernel and opens a session
				h.used = h.key
				c.report(n)
			case "elect":
				c.elect()
			}
			old = append(old, c.Snapshot())
			c.check()
		}
		c.finish()
	})
}

// finish lets all nodes work without a fault, and checks that each has one new key in the end.
func (c *keyCluster) finish() {
	for range 3 * len(c.hosts) { // for each host a replacement that had begun, and the next one
		for n := range c.hosts {
			c.report(n)
		}
		for n := range c.hosts {
			c.deliver(n)
			c.heartbeat(n)
		}
		c.share(time.Unix(1, 0))
		for n, h := range c.hosts {
			c.permit(n, c.Snapshot())
			h.used = h.key
			c.check()
		}
	}
	for n, h := range c.hosts {
		for other, o := range c.hosts {
			if other != n && (h.next != "" || !slices.Equal(o.peers[n], []string{h.used, ""})) {
				c.Fail("node %d has the next key %q, and node %d accepts %v; want only %s", n+1, h.next, other+1, o.peers[n], h.used)
			}
		}
	}
}

func TestALostNodeDelaysNewKeys(t *testing.T) {
	t.Parallel()
	lost := time.Unix(1, 0)
	for _, test := range []struct {
		name   string
		status *modelv1.NodeStatus
		after  time.Duration
		want   bool
	}{
		{"without contact", &modelv1.NodeStatus{State: unknown, Boot: []byte("boot")}, 0, false},
		{"down", &modelv1.NodeStatus{State: down, Boot: []byte("boot")}, 23 * time.Hour, false},
		{"down for a day", &modelv1.NodeStatus{State: down, Boot: []byte("boot")}, 24 * time.Hour, true},
		{"turned off", &modelv1.NodeStatus{State: down, Boot: []byte("boot"), Farewell: modelv1.Farewell_FAREWELL_HOST_DOWN}, 0, true},
		{"never seen", &modelv1.NodeStatus{State: down}, 0, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			c := newKeyCluster(t.Fatalf, 2)
			test.status.LostSince = lost.UnixNano()
			c.Must(nodeObservationOp(clustertest.ID(2), test.status, nil))
			c.elect()
			c.hosts[0].next = "next"
			c.report(0)
			c.deliver(0)
			c.heartbeat(0)
			c.share(lost.Add(test.after))
			c.permit(0, c.Snapshot())
			if got := c.hosts[0].key == "next"; got != test.want {
				t.Errorf("the other node has its next key: %v; want %v", got, test.want)
			}
			c.Must(clustertest.Delete(store.KindNode, 2))
			c.elect()
			c.deliver(0)
			c.heartbeat(0)
			c.share(lost)
			if c.permit(0, c.Snapshot()); c.hosts[0].key != "next" {
				t.Error("the lost node delays the key after it was removed")
			}
		})
	}
}

// TestANodeGetsItsNextKeyWhenAllAgentsHaveIt uses two managers and real sessions.
func TestANodeGetsItsNextKeyWhenAllAgentsHaveIt(t *testing.T) {
	t.Parallel()
	inBubble(t, func(ctx context.Context, t *testing.T, r *replica, leader, follower *manager) {
		first, second, third := opening(1), opening(1), opening(1)
		first.Description.WireguardKey, first.Description.WireguardNextKey = []byte("key"), []byte("next")
		a, b, c := follower.open(ctx, t, 1, first), leader.open(ctx, t, 2, second), leader.open(ctx, t, 3, third)
		shared := func() string {
			synctest.Wait()
			return string(r.Snapshot().Node(nodeN(1)).GetStatus().GetWireguardSharedKey())
		}
		beat := func(number uint64, agents ...*agent) {
			for _, x := range agents {
				req := &dispatchv1.SessionRequest{Heartbeat: number, Applied: r.Snapshot().Index()}
				if err := x.Send(req); err != nil {
					t.Fatal(err)
				}
			}
			time.Sleep(time.Second)
		}
		for number := range uint64(3) {
			beat(number+2, a, c)
		}
		if got := shared(); got != "" {
			t.Errorf("key %q is shared although an agent has not applied it", got)
		}
		for number := range uint64(3) {
			beat(number+5, a, b, c)
		}
		if got := shared(); got != "next" {
			t.Errorf("key %q is shared; want the next one", got)
		}
		a.until("the permission to use the key", func(m *dispatchv1.SessionResponse) bool {
			return string(m.GetDesired().GetWireguardSharedKey()) == "next"
		})
	})
}
