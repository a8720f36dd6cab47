package virtualtime

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// memberSteps is the number of changes in one history of members.
const memberSteps = 12

// A memberHistory promotes and demotes nodes and changes the witness, while one host at a time is lost.
type memberHistory struct {
	c    *cluster
	rng  *rand.Rand
	lost *host
}

func TestMembersConvergeAfterARandomHistory(t *testing.T) {
	for seed := *historyFrom; seed < *historyFrom+*historyCount; seed++ {
		t.Run(fmt.Sprintf("seed %d", seed), func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *cluster) {
				c.workers(3, c.managers(2, &modelv1.ClusterSpec{SnapshotInterval: 100})[0])
				x := &memberHistory{c: c, rng: rand.New(rand.NewPCG(seed, 7))}
				x.manager().ready(len(c.hosts))
				for step := range memberSteps {
					x.change()
					time.Sleep(time.Duration(x.rng.IntN(4000)) * time.Millisecond)
					x.loseOrStart()
					x.write(fmt.Sprintf("s%d", step))
				}
				if x.lost != nil {
					x.loseOrStart()
				}
				time.Sleep(time.Minute)
				x.check()
			})
		})
	}
}

func TestThreeManagersVoteWithinThreeSeconds(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		first := c.managers(1, nil)[0]
		second, third := c.host("m2"), c.host("m3")
		began := time.Now()
		second.join(first, asManager) // returns when it votes
		third.join(first, asManager)
		if took := time.Since(began); took > 3*time.Second {
			t.Errorf("two joins took %v of virtual time, want at most 3s", took)
		} else {
			t.Logf("two joins took %v of virtual time", took)
		}
	})
}

// manager returns a manager that answers.
func (x *memberHistory) manager() (m *host) {
	x.c.until(lease, "a manager that answers", func() bool {
		for _, m = range x.c.hosts {
			if m != x.lost && m.nodesIfManager() != nil {
				return true
			}
		}
		return false
	})
	return m
}

// write creates a service. Each attempt chooses a manager, because the last one may have been demoted.
func (x *memberHistory) write(name string) {
	x.c.until(30*time.Second, "a write of "+name, func() bool {
		_, err := x.manager().create(time.Second, replicated(name, 0))
		return err == nil || errdefs.IsAlreadyExists(err)
	})
}

// change requests a change, which the managers may refuse.
func (x *memberHistory) change() {
	h := x.c.hosts[x.rng.IntN(len(x.c.hosts))]
	req := &controlv1.UpdateNodeRequest{RequestId: requestID(), Ref: h.name}
	switch x.rng.IntN(6) {
	case 0, 1:
		req.Role = new(asManager)
	case 2:
		req.Role = new(asWorker)
	case 3, 4:
		req.Witness, req.ReplaceWitness = new(true), x.rng.IntN(2) == 0
	default:
		req.Witness = new(false)
	}
	ctx, stop := x.c.within(10 * time.Second)
	defer stop()
	_, err := x.manager().control().UpdateNode(ctx, req)
	x.c.t.Logf("%v: %v", req, err)
}

// loseOrStart starts the lost host. Without one, it may kill a host if the other voters are a quorum.
func (x *memberHistory) loseOrStart() {
	if x.lost != nil {
		x.lost.start()
		x.lost = nil
		time.Sleep(time.Duration(x.rng.IntN(20000)) * time.Millisecond)
		return
	}
	h, wanted := x.c.hosts[x.rng.IntN(len(x.c.hosts))], x.rng.IntN(2) == 0
	if g := x.group(); wanted && g.unreachable == 0 && g.managers+g.votingWitnesses >= 3 {
		x.c.t.Logf("kill %s", h.name)
		x.lost = h
		h.kill()
	}
}

// memberCounts counts the members of the raft group. managers are only those that vote.
type memberCounts struct{ managers, witnesses, votingWitnesses, learners, unreachable int }

func (x *memberHistory) group() (g memberCounts) {
	for _, n := range x.manager().nodesIfManager() {
		m := n.GetManager()
		switch {
		case m == nil:
			continue
		case m.GetWitness() && m.GetVoter():
			g.witnesses, g.votingWitnesses = g.witnesses+1, g.votingWitnesses+1
		case m.GetWitness():
			g.witnesses++
		case m.GetVoter():
			g.managers++
		default:
			g.learners++
		}
		if m.GetReachability() != controlv1.ManagerStatus_REACHABILITY_REACHABLE {
			g.unreachable++
		}
	}
	return g
}

func (x *memberHistory) check() {
	ctx, stop := x.c.within(10 * time.Second)
	defer stop()
	if got, err := x.manager().control().ListServices(ctx, &controlv1.ListServicesRequest{}); err != nil || len(got.GetServices()) != memberSteps {
		x.c.t.Errorf("%d services, error %v; want %d", len(got.GetServices()), err, memberSteps)
	}
	g := x.group()
	if g.unreachable+g.learners > 0 || g.witnesses > 1 || g.witnesses == 1 && (g.votingWitnesses == 1) != (g.managers%2 == 0) {
		x.c.t.Errorf("members: %+v; want all reachable, no learner, and at most one witness, which votes beside an even number of managers", g)
	}
}
