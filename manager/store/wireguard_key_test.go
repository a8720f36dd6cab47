package store

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/skep-project/skep/internal/id"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// opKeys reports the WireGuard keys of a node.
func opKeys(node id.ID, key, next string) *logv1.Operation {
	return opSeen(node, nil, &modelv1.NodeDescription{WireguardKey: []byte(key), WireguardNextKey: []byte(next)})
}

// withKeys returns a store at a feature level. Its two nodes have the keys a, which b will replace, and c.
func withKeys(t testing.TB, level uint32) *Store {
	s := small(t)
	must(t, s, &logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: &modelv1.Cluster{Id: num(1).Bytes(), FeatureLevel: level}}})
	must(t, s, opKeys(node1, "a", "b"), opKeys(node2, "c", ""))
	return s
}

func keysOf(s *Store, node id.ID) string {
	d := s.Snapshot().Node(node).GetDescription()
	return fmt.Sprintf("%s,%s", d.GetWireguardKey(), d.GetWireguardNextKey())
}

func TestANodeCannotTakeTheWireGuardKeyOfAnother(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ key, next, want string }{
		{"a", "", ","},
		{"b", "", ","},
		{"c", "a", "c,"},
		{"c", "b", "c,"},
		{"c", "d", "c,d"},
		{"d", "", "d,"},
	} {
		s := withKeys(t, 2)
		must(t, s, opKeys(node2, test.key, test.next))
		fault := s.Snapshot().Node(node2).GetDescription().GetNetworkFault()
		if got := keysOf(s, node2); got != test.want || keysOf(s, node1) != "a,b" {
			t.Errorf("keys %q, and %q of the other node; want %q and those from before", got, keysOf(s, node1), test.want)
		}
		if refused := test.want != test.key+","+test.next; refused != strings.Contains(fault, node1.String()) {
			t.Errorf("keys %s and %s: fault %q; want that it names the other node if one was refused", test.key, test.next, fault)
		}
	}
}

func TestANodeKeepsItsWireGuardKeysAndReleasesThemWhenItIsDeleted(t *testing.T) {
	t.Parallel()
	s := withKeys(t, 2)
	must(t, s, opKeys(node2, "a", ""), opKeys(node1, "a", "b"), opKeys(node1, "b", ""))
	if keysOf(s, node1) != "b," || keysOf(s, node2) != "," {
		t.Errorf("keys %q and %q; want that the first node has b", keysOf(s, node1), keysOf(s, node2))
	}
	must(t, s, opDelete(KindNode, node1.Bytes()), opKeys(node2, "b", ""))
	if keysOf(s, node2) != "b," {
		t.Errorf("keys %q; want b after its node was deleted", keysOf(s, node2))
	}
}

// TestOlderManagersApplyWireGuardKeysAlike checks that all managers have the same state while some are of the
// released version.
func TestOlderManagersApplyWireGuardKeysAlike(t *testing.T) {
	t.Parallel()
	s := withKeys(t, 1)
	must(t, s, opKeys(node2, "a", "b"))
	if keysOf(s, node2) != "a,b" {
		t.Errorf("keys %q; want those that the node reports", keysOf(s, node2))
	}
}

func TestWireGuardKeysAreUniqueInAnyHistory(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(r *rapid.T) {
		s := withKeys(t, 2)
		nodes := []id.ID{node1, node2, num(77)}
		must(t, s, opNode(nodes[2]))
		for range rapid.IntRange(1, 30).Draw(r, "reports") {
			key := func(name string) string { return rapid.SampledFrom([]string{"", "a", "b", "c", "d"}).Draw(r, name) }
			must(t, s, opKeys(rapid.SampledFrom(nodes).Draw(r, "node"), key("key"), key("next")))
			owners, next := map[string]id.ID{}, 0
			for n := range s.Snapshot().Nodes() {
				d := n.GetDescription()
				if len(d.GetWireguardNextKey()) > 0 {
					next++
				}
				for _, key := range []string{string(d.GetWireguardKey()), string(d.GetWireguardNextKey())} {
					if other, taken := owners[key]; taken && key != "" && other != id.Of(n.GetId()) {
						r.Fatalf("nodes %s and %s have the key %s", other, id.Of(n.GetId()), key)
					}
					owners[key] = id.Of(n.GetId())
				}
			}
			if got := len(slices.Collect(s.Snapshot().NodesWithNextKey())); got != next || s.Snapshot().HasNextKeys() != (next > 0) {
				r.Fatalf("%d nodes with a next key; want %d", got, next)
			}
		}
	})
}
