package floating

import (
	"cmp"
	"math/rand/v2"
	"net"
	"slices"
	"testing"
	"time"
)

// A simulation is a LAN with candidates for one address. The hardware addresses ascend with the ranks.
type simulation struct {
	random *rand.Rand
	now    time.Duration
	loss   float64
	nodes  []*simulatedNode
	// announced is the sender of the last announcement that has reached the clients.
	announced *simulatedNode
	takeovers int
}

type simulatedNode struct {
	claim claim
	observation
	due, renewed time.Duration
	// stopped is true if only the kernel runs, and cut if no packet passes.
	stopped, cut bool
}

// simulate runs a test with many seeds. At its start, the third of five nodes holds the address.
func simulate(t *testing.T, test func(s *simulation, holder *simulatedNode)) {
	t.Helper()
	for seed := range uint64(50) {
		s := &simulation{random: rand.New(rand.NewPCG(seed, 0))}
		for i := range byte(5) {
			o := observation{rank: int(i) + 1, held: i == 2, served: true, own: net.HardwareAddr{i}}
			s.nodes = append(s.nodes, &simulatedNode{observation: o, due: time.Duration(s.random.Int64N(int64(round)))})
		}
		s.run(2 * time.Second)
		if test(s, s.nodes[2]); t.Failed() {
			t.Fatalf("seed %d, at %v", seed, s.now)
		}
	}
}

func (s *simulation) run(d time.Duration) {
	for s.now += d; ; {
		n := slices.MinFunc(s.nodes, func(a, b *simulatedNode) int { return cmp.Compare(a.due, b.due) })
		if n.due > s.now {
			return
		}
		a := action{pause: round}
		if !n.stopped {
			a, n.answers = n.claim.step(n.observation), nil
		}
		s.perform(n, a)
		n.due += a.pause
	}
}

func (s *simulation) perform(n *simulatedNode, a action) {
	if a.hold && !n.held {
		s.takeovers++
	}
	if a.hold {
		n.held, n.renewed = true, n.due
	}
	n.held = n.held && a.release == "" && n.due-n.renewed < lifetime*time.Second
	if a.announce && !n.cut {
		s.announced = n
	}
	for _, other := range s.nodes {
		if a.announce && s.passes(n, other) {
			other.answers = append(other.answers, n.own)
		}
		for range a.requests {
			if other.held && s.passes(n, other) && s.passes(other, n) {
				n.answers = append(n.answers, other.own)
			}
		}
	}
}

func (s *simulation) passes(from, to *simulatedNode) bool {
	return from != to && !from.cut && !to.cut && s.random.Float64() >= s.loss
}

// expect returns the only holder that clients reach.
func (s *simulation) expect(t *testing.T, takeovers int) *simulatedNode {
	t.Helper()
	holders := slices.DeleteFunc(slices.Clone(s.nodes), func(n *simulatedNode) bool { return n.cut || !n.held })
	if len(holders) != 1 || holders[0] != s.announced || s.takeovers != takeovers {
		t.Errorf("%d holders after %d takeovers, and clients use node %d; want only that one after %d", len(holders), s.takeovers, s.announced.rank, takeovers)
	}
	return s.announced
}

func TestOneCandidateTakesOverWithinASecond(t *testing.T) {
	simulate(t, func(s *simulation, holder *simulatedNode) {
		for deaths := 1; deaths < len(s.nodes); deaths++ {
			holder.cut, holder.stopped = true, true
			s.run(time.Second)
			holder = s.expect(t, deaths)
			s.run(2 * time.Second)
		}
	})
}

func TestPacketLossCausesNoTakeover(t *testing.T) {
	simulate(t, func(s *simulation, _ *simulatedNode) {
		s.loss = 0.3
		s.run(2 * time.Minute)
		s.expect(t, 0)
	})
}

func TestAnAddressLeavesAHungDaemonAfterTwentySeconds(t *testing.T) {
	simulate(t, func(s *simulation, holder *simulatedNode) {
		holder.stopped = true
		s.run(15 * time.Second)
		s.expect(t, 0)
		s.run(6 * time.Second)
		s.expect(t, 1)
		holder.stopped = false
		s.run(10 * time.Second)
		s.expect(t, 1)
	})
}

func TestAfterASplitOneHolderStaysAndAnnounces(t *testing.T) {
	for _, c := range []struct {
		name      string
		cut, want int
		isolated  bool
	}{
		{"the lower hardware address wins", 1, 1, false},
		{"the higher one yields", 5, 3, false},
		{"a node that was isolated yields", 1, 3, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			simulate(t, func(s *simulation, _ *simulatedNode) {
				n := s.nodes[c.cut-1]
				n.cut, n.isolated = true, c.isolated
				s.run(3 * time.Second)
				n.cut, n.isolated = false, false
				s.run(2 * time.Second)
				if got := s.expect(t, 1).rank; got != c.want {
					t.Errorf("node %d holds the address, want %d", got, c.want)
				}
			})
		})
	}
}

func TestTheHolderYieldsToAMachineThatDoesNot(t *testing.T) {
	simulate(t, func(s *simulation, holder *simulatedNode) {
		s.nodes[4].held, s.nodes[4].stopped = true, true
		if s.run(4 * time.Second); holder.held || s.takeovers > 0 {
			t.Errorf("held: %t, %d takeovers; want that only the other machine has the address", holder.held, s.takeovers)
		}
	})
}

func TestAnIsolatedHolderHandsOverOnce(t *testing.T) {
	simulate(t, func(s *simulation, holder *simulatedNode) {
		s.nodes, holder.rank, holder.isolated = []*simulatedNode{holder, s.nodes[4]}, 1, true
		s.run(time.Minute)
		next := s.expect(t, 1)
		if next == holder {
			t.Error("the isolated node has taken the address back")
		}
		next.isolated = true
		s.run(time.Minute)
		s.expect(t, 2)
	})
}

func TestADeletedAddressReturnsToItsHolder(t *testing.T) {
	simulate(t, func(s *simulation, holder *simulatedNode) {
		holder.held = false
		if s.run(time.Second); s.expect(t, 1) != holder {
			t.Error("the address has moved")
		}
	})
}

func TestANodeWithoutRulesTakesNoAddress(t *testing.T) {
	var c claim
	for range 100 {
		if a := c.step(observation{rank: 1}); a != (action{requests: 1, pause: round}) {
			t.Fatalf("got %+v, want one request in each round", a)
		}
	}
}

func TestAnAddressDoesNotMoveToANodeWhoseNewLinkWasBlocked(t *testing.T) {
	simulate(t, func(s *simulation, holder *simulatedNode) {
		n := s.nodes[0]
		n.claim, n.answers, n.cut = claim{}, nil, true
		s.run(50 * time.Second)
		n.cut = false
		if s.run(2 * time.Second); s.expect(t, 1) != holder {
			t.Error("the address has moved")
		}
	})
}
