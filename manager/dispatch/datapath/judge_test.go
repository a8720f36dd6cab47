package datapath

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/manager/dispatch/clustertest"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A swarm has the members with the numbers 1 and so on.
type swarm struct {
	members []Member
	now     time.Time
	// withTasks has the nodes that all others probe.
	withTasks []uint32
}

func newSwarm(size int) *swarm {
	s := &swarm{now: time.Unix(1000, 0)}
	for n := 1; n <= size; n++ {
		s.members = append(s.members, Member{ID: clustertest.ID(n), Number: uint32(n), Name: fmt.Sprint(n), Connected: true})
	}
	return s
}

// A network reports whether the link between two nodes is broken.
type network func(a, b uint32) bool

func healthy(_, _ uint32) bool { return false }
func outage(_, _ uint32) bool  { return true }

func isolated(nodes ...uint32) network {
	return func(a, b uint32) bool { return slices.Contains(nodes, a) || slices.Contains(nodes, b) }
}

func split(side ...uint32) network {
	return func(a, b uint32) bool { return slices.Contains(side, a) != slices.Contains(side, b) }
}

func between(node uint32, peers ...uint32) network {
	return func(a, b uint32) bool {
		return a == node && slices.Contains(peers, b) || b == node && slices.Contains(peers, a)
	}
}

// probe gives each member its true report.
func (s *swarm) probe(broken network) {
	neighbors := Neighbors(s.members)
	for i, m := range s.members {
		report := &dispatchv1.PeerReport{}
		for _, peer := range slices.Compact(slices.Sorted(slices.Values(slices.Concat(neighbors[m.Number], s.withTasks)))) {
			switch {
			case peer == m.Number:
			case broken(m.Number, peer):
				report.Silent = append(report.Silent, peer)
			default:
				report.Answering = append(report.Answering, peer)
			}
		}
		s.members[i].Report = report
	}
}

// judge stores the verdicts after a minute, and returns them as text.
func (s *swarm) judge() string {
	s.now = s.now.Add(time.Minute)
	var texts []string
	for i, fault := range Judge(s.members, s.now) {
		s.members[i].Fault = fault
		if name := s.members[i].Name; fault.GetStuck() {
			texts = append(texts, name+" stuck")
		} else if fault.GetUnreachable() {
			texts = append(texts, name+" unreachable")
		}
		for _, peer := range fault.GetLostPeers() {
			texts = append(texts, s.members[i].Name+"-"+peer.GetHostname())
		}
	}
	return strings.Join(texts, ", ")
}

func (s *swarm) want(t *testing.T, when, want string) {
	t.Helper()
	if got := s.judge(); got != want {
		t.Errorf("%s: got %q, want %q", when, got, want)
	}
}

func (s *swarm) unreachable() (numbers []uint32) {
	for _, m := range s.members {
		if m.Fault.GetUnreachable() {
			numbers = append(numbers, m.Number)
		}
	}
	return numbers
}

func TestVerdicts(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name   string
		size   int
		broken network
		want   string
	}{
		{"no fault", 3, healthy, ""},
		{"one of three", 3, isolated(3), "3 unreachable"},
		{"one of many", 1000, isolated(500), "500 unreachable"},
		{"two of five", 5, isolated(1, 2), "1 unreachable, 2 unreachable"},
		{"a minority that stays together", 5, split(4, 5), "4 unreachable, 5 unreachable"},
		{"a node that only one peer reaches", 5, between(1, 2, 3, 4), "1 unreachable"},
		{"a node that half of its peers reach", 5, between(1, 2, 3), "1-2, 1-3, 2-1, 3-1"},
		{"a pair", 3, between(1, 3), "1-3, 3-1"},
		{"a swarm of two", 2, outage, "1-2, 2-1"},
		{"a general outage", 3, outage, "1-2, 1-3, 2-1, 2-3, 3-1, 3-2"},
		{"an even split", 4, split(1, 2), "1-3, 1-4, 2-3, 2-4, 3-1, 3-2, 4-1, 4-2"},
	} {
		s := newSwarm(tt.size)
		s.probe(tt.broken)
		s.want(t, tt.name, tt.want)
	}
}

func TestAFaultEndsOnlyAfterAnsweredProbes(t *testing.T) {
	t.Parallel()
	s := newSwarm(3)
	s.probe(isolated(3))
	s.want(t, "at first", "3 unreachable")
	s.want(t, "a minute later", "3 stuck")
	since := s.members[2].Fault.GetSince()
	for i := range s.members {
		s.members[i].Report = nil
		s.want(t, "without reports", "3 stuck")
	}
	for i := range s.members {
		s.members[i].Connected = false
		s.want(t, "with a new leader", "3 stuck")
	}
	for i := range s.members {
		s.members[i].Connected = true
	}
	if got := s.members[2].Fault.GetSince(); got != since {
		t.Errorf("the fault began at %d, and now at %d", since, got)
	}
	s.probe(outage)
	s.want(t, "in a general outage", "1-2, 2-1, 3 unreachable")
	s.probe(between(1, 3))
	s.want(t, "after a partial repair", "1-3, 3-1")
	s.members[0].Report, s.members[2].Report = nil, nil
	s.want(t, "without reports on the pair", "1-3, 3-1")
	s.probe(healthy)
	s.want(t, "after the repair", "")
}

func TestABrokenPairIsStillProbedAfterItsTasksHaveLeft(t *testing.T) {
	t.Parallel()
	s := newSwarm(20)
	for _, s.withTasks = range [][]uint32{{10}, nil} {
		s.probe(between(1, 10))
		s.want(t, "while it is broken", "1-10, 10-1")
	}
	s.probe(healthy)
	s.want(t, "after the repair", "")
}

func TestANodeThatIsNotConnectedNeitherReportsNorIsReported(t *testing.T) {
	t.Parallel()
	s := newSwarm(3)
	s.probe(isolated(3))
	s.members[2].Connected = false
	s.want(t, "a dead host", "")
	s.members[2].Connected, s.members[0].Connected = true, false
	s.want(t, "a dead witness", "2-3, 3-2")
}

func TestANodeWithoutItsPortIsUnreachableByItsOwnReport(t *testing.T) {
	t.Parallel()
	s := newSwarm(2)
	s.probe(outage)
	s.members[1].Report = &dispatchv1.PeerReport{Fault: "port"}
	s.want(t, "at first", "2 unreachable")
	s.members[1].Report = nil
	if s.judge(); s.members[1].Fault.GetCause() != "port" {
		t.Errorf("after a restart of its daemon: got %v, want the same cause", s.members[1].Fault)
	}
	s.probe(healthy)
	s.want(t, "after the repair", "")
}

func TestTheVerdictOnTheLastMemberEnds(t *testing.T) {
	t.Parallel()
	s := newSwarm(2)
	s.members[0].Report = &dispatchv1.PeerReport{Fault: "port"}
	s.want(t, "at first", "1 unreachable")
	s.members = s.members[:1]
	s.want(t, "while it reports the port", "1 stuck")
	s.members[0].Report = nil
	s.want(t, "without a peer to probe", "")
}

// TestEachNodeOfACutOffGroupKeepsItsVerdict cuts off nodes with consecutive numbers, so the inner ones have no neighbor outside.
func TestEachNodeOfACutOffGroupKeepsItsVerdict(t *testing.T) {
	t.Parallel()
	for size := 3; size <= 50; size++ {
		for count := 1; 2*count < size; count++ {
			random := rand.New(rand.NewPCG(uint64(size), uint64(count)))
			var cut []uint32
			for i, first := 0, random.IntN(size); i < count; i++ {
				cut = append(cut, uint32((first+i)%size+1))
			}
			slices.Sort(cut)
			s, name := newSwarm(size), fmt.Sprintf("%v of %d nodes", cut, size)
			check := func(when string) {
				if s.judge(); !slices.Equal(s.unreachable(), cut) {
					t.Fatalf("%s, %s: %v are unreachable", name, when, s.unreachable())
				}
			}
			s.withTasks = cut[:random.IntN(2)*random.IntN(count+1)]
			s.probe(split(cut...))
			s.judge()
			for range 3 {
				s.probe(split(cut...))
				check("while they are cut off")
				s.withTasks = nil
			}
			for i, m := range s.members {
				if m.Fault != nil && !m.Fault.GetStuck() {
					t.Fatalf("%s: node %d has the fault %v, want a stuck node or none", name, m.Number, m.Fault)
				}
				s.members[i].Connected = slices.Contains(cut, m.Number)
			}
			check("when only they have reported to a new leader")
			for i := range s.members {
				s.members[i].Connected = true
			}
			s.probe(healthy)
			s.want(t, name+", after the repair", "")
		}
	}
}

func TestReachableNodesProbeEachUnreachableOne(t *testing.T) {
	t.Parallel()
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		s := newSwarm(3 + random.IntN(48))
		for _, i := range random.Perm(len(s.members))[:(len(s.members)-1)/2] {
			s.members[i].Fault = &modelv1.DataPathFault{Unreachable: true}
		}
		unreachable := s.unreachable()
		for n, peers := range Neighbors(s.members) {
			witnesses := slices.DeleteFunc(slices.Clone(peers), func(peer uint32) bool { return slices.Contains(unreachable, peer) })
			if len(peers) > maxNeighbors || slices.Contains(unreachable, n) && len(witnesses) < minWitnesses {
				t.Fatalf("seed %d: node %d has the neighbors %v, and %v are unreachable", seed, n, peers, unreachable)
			}
		}
	}
}

// maxNeighbors is the sum of both rings, the opposite nodes, the nodes that one witness probes, and the lost peers.
const maxNeighbors = 4*ringDistance + 3 + minWitnesses + maxLostPeers

func TestPropertiesOfVerdicts(t *testing.T) {
	t.Parallel()
	for seed := range uint64(100) {
		random := rand.New(rand.NewPCG(seed, 0))
		size := 2 + random.IntN(49)
		some := func(count int) (numbers []uint32) {
			for _, i := range random.Perm(size)[:count] {
				numbers = append(numbers, uint32(i+1))
			}
			return numbers
		}
		check := func(name string, broken network, change func(*swarm), want ...uint32) {
			s := newSwarm(size)
			s.withTasks = some(random.IntN(size + 1))
			for range 3 {
				s.probe(broken)
				change(s)
				s.judge()
				if got := s.unreachable(); !slices.Equal(got, want) {
					t.Fatalf("seed %d, %d nodes, %s: %v are unreachable, want %v", seed, size, name, got, want)
				}
			}
			for n, peers := range Neighbors(s.members) {
				if len(peers) > maxNeighbors {
					t.Fatalf("seed %d, %s: node %d has %d neighbors", seed, name, n, len(peers))
				}
			}
			s.probe(healthy)
			s.want(t, fmt.Sprintf("seed %d, after the end of %s", seed, name), "")
		}
		truthful, two := func(*swarm) {}, some(2)
		check("a false report", healthy, func(s *swarm) {
			for _, n := range some(random.IntN(size + 1)) { // their daemons have just started
				s.members[n-1].Report = nil
			}
			silent := some(random.IntN(size + 1))
			s.members[two[0]-1].Report = &dispatchv1.PeerReport{Answering: some(size - 1), Silent: slices.Concat(silent, silent, []uint32{0, 99})}
		})
		check("a general outage", outage, truthful)
		check("a broken pair", between(two[0], two[1]), truthful)
		if size%2 == 0 {
			check("an even split", split(some(size/2)...), truthful)
		}
		if size > 2 {
			check("an isolated node", isolated(two[0]), truthful, two[0])
		}
	}
}
