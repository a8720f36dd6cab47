package floating

import (
	"bytes"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/floatingspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const address = "192.0.2.10"

// traits change an eligible node that is ready.
var traits = map[string]func(*modelv1.Node){
	"up":       func(*modelv1.Node) {},
	"holder":   func(n *modelv1.Node) { n.Description.FloatingAddresses = []string{address} },
	"down":     func(n *modelv1.Node) { n.Status.State = modelv1.NodeState_NODE_STATE_DOWN },
	"stopping": func(n *modelv1.Node) { n.Status.Farewell = modelv1.Farewell_FAREWELL_HOST_DOWN },
	"left":     func(n *modelv1.Node) { n.Status.Farewell = modelv1.Farewell_FAREWELL_LEAVING },
	"cut":      func(n *modelv1.Node) { n.Status.DataPathFault = &modelv1.DataPathFault{Unreachable: true} },
	"drained":  func(n *modelv1.Node) { n.Spec.Availability = modelv1.Availability_AVAILABILITY_DRAIN },
	"pending":  func(n *modelv1.Node) { n.Membership = modelv1.Membership_MEMBERSHIP_PENDING },
	"old":      func(n *modelv1.Node) { n.Description.FeatureLevel = featurelevel.Floor - 1 },
	"faulty":   func(n *modelv1.Node) { n.Description.NetworkFault = "no nftables" },
	"remote":   func(n *modelv1.Node) { n.Description.Subnets = []string{"198.51.100.0/24"} },
	"owner":    func(n *modelv1.Node) { n.Description.DataAddress = address },
	"manager":  func(n *modelv1.Node) { n.Role = modelv1.Role_ROLE_MANAGER },
	"hung": func(n *modelv1.Node) {
		n.Status.Conditions = []*modelv1.NodeCondition{{Type: modelv1.NodeConditionType_NODE_CONDITION_TYPE_DISK_UNRESPONSIVE}}
	},
}

// nodesWith returns a node for each word, such as "holder+down". Their ids are a, b, c and so on.
func nodesWith(words string) iter.Seq[*modelv1.Node] {
	var nodes []*modelv1.Node
	for i, word := range strings.Fields(words) {
		n := &modelv1.Node{
			Id: []byte{byte('a' + i)}, Spec: &modelv1.NodeSpec{}, Status: &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY},
			Description: &modelv1.NodeDescription{FeatureLevel: featurelevel.Floor, Subnets: []string{"fd00::/64", "192.0.2.0/24"}},
		}
		for name := range strings.SplitSeq(word, "+") {
			traits[name](n)
		}
		nodes = append(nodes, n)
	}
	return slices.Values(nodes)
}

func onWorkers(candidates string) *modelv1.FloatingAddress {
	return &modelv1.FloatingAddress{Address: address, Constraints: []string{"node.role==worker"}, Candidates: bytes.Split([]byte(candidates), nil)}
}

func rank(former string, nodes iter.Seq[*modelv1.Node]) string {
	return string(bytes.Join(Ranked([]*modelv1.FloatingAddress{onWorkers(former)}, nodes)[0].GetCandidates(), nil))
}

func TestCandidatesFollowTheStateOfTheNodes(t *testing.T) {
	for _, c := range []struct{ name, nodes, former, want string }{
		{"the holder is first, and absent nodes are last", "down stopping up holder", "", "dcab"},
		{"candidates keep their order", "up up up up up up", "fd", "fdabc"},
		{"a last resort hands over", "holder+drained hung up", "abc", "c"},
		{"an unreachable holder hands over", "holder+cut up up", "abc", "bc"},
		{"the last candidate keeps the address", "down drained holder+drained", "ca", "cba"},
		{"an absent holder stays", "holder+down up up up up up", "abcde", "bcdea"},
		{"it leaves after a takeover", "holder+down holder up up up up", "bcdea", "bcdef"},
		{"only eligible nodes count", "pending left old faulty remote owner holder+manager", "g", ""},
	} {
		if got := rank(c.former, nodesWith(c.nodes)); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestObstaclesCountTheNodesByReason(t *testing.T) {
	want := "excluded by node.role==worker (1 node), no subnet with the address (2 nodes), not ready (1 node), older version (1 node)"
	if got := Obstacles(onWorkers(""), nodesWith("remote old down manager remote up")); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestEveryRankingIsStableAndKeepsTheHolder(t *testing.T) {
	names := slices.Concat(slices.Sorted(maps.Keys(traits)), slices.Repeat([]string{"up", "up", "up", "down", "holder"}, 5))
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 0))
		words, former := slices.Repeat([]string{"up"}, 1+r.IntN(12)), ""
		for range 30 {
			words[r.IntN(len(words))] = names[r.IntN(len(names))] + "+" + names[r.IntN(len(names))]
			nodes := nodesWith(strings.Join(words, " "))
			got := rank(former, nodes)
			if fault := faultOfRanking(got, nodes); fault != "" {
				t.Fatalf("seed %d: %v with the candidates %q got %q: %s", seed, words, former, got, fault)
			}
			former = got
		}
	}
}

func faultOfRanking(got string, nodes iter.Seq[*modelv1.Node]) string {
	a := onWorkers(got)
	allowed := requirementsOf(a).eligible(nodes)
	if slices.ContainsFunc(allowed, floatingspec.IsPreferred) {
		allowed = slices.DeleteFunc(allowed, floatingspec.IsLastResort)
	}
	chosen := slices.DeleteFunc(slices.Clone(allowed), func(n *modelv1.Node) bool { return floatingspec.Rank(a, n) == 0 })
	reports := func(n *modelv1.Node) bool { return len(n.GetDescription().GetFloatingAddresses()) > 0 }
	leads := func(n *modelv1.Node) bool { return floatingspec.IsUp(n) && floatingspec.Rank(a, n) == 1 }
	switch {
	case len(chosen) != len(got), len(got) != min(len(allowed), maxCandidates):
		return "want as many distinct allowed nodes as fit"
	case slices.ContainsFunc(allowed, reports) && !slices.ContainsFunc(chosen, reports):
		return "want the holder among them"
	case slices.ContainsFunc(allowed, floatingspec.IsUp) && !slices.ContainsFunc(chosen, leads):
		return "want a ready node first"
	case rank(got, nodes) != got:
		return "a second ranking differs"
	}
	return ""
}
