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
				mh := &memberHistory{c: c, rng: rand.New(rand.NewPCG(seed, 7))}
				mh.manager().ready(len(c.hosts))
				for step := range memberSteps {
					mh.change()
					time.Sleep(time.Duration(mh.rng.IntN(4000)) * time.Millisecond)
					mh.loseOrStart()
					mh.write(fmt.Sprintf("s%d", step))
				}
				if mh.lost != nil {
					mh.loseOrStart()
				}
				time.Sleep(time.Minute)
				mh.check()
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

// TestADemotionThatIsTakenBackWhileAVoterIsUnprovenRemovesNobody demotes a follower, and the leader, right after the third manager has got its vote.
func TestADemotionThatIsTakenBackWhileAVoterIsUnprovenRemovesNobody(t *testing.T) {
	for i, name := range []string{"leader", "follower"} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *cluster) {
				ms := c.managers(2, nil)
				c.host("m3").join(ms[0], asManager)
				for _, role := range []modelv1.Role{asWorker, asManager} {
					if err := ms[0].update(ms[i], role, 0); err != nil {
						t.Fatal(err)
					}
					time.Sleep(500 * time.Millisecond)
				}
				c.throughout(5*time.Second, "the same leader and the vote of "+ms[i].name, func() bool {
					nodes := ms[0].nodesIfManager()
					return nodes[ms[0].name].GetManager().GetLeader() && nodes[ms[i].name].GetManager().GetVoter()
				})
			})
		})
	}
}

func TestAManagerLeavesRightAfterAnotherHasJoined(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(2, nil)
		c.host("m3").join(ms[0], asManager)
		if err := <-ms[1].leaving(true); err != nil {
			t.Fatal(err)
		}
		if m := ms[0].nodes()[ms[1].name].GetManager(); m != nil {
			t.Errorf("member of the node that has left: %v, want none", m)
		}
		ctx, stop := c.within(10 * time.Second)
		defer stop()
		if _, err := ms[0].control().RemoveNode(ctx, &controlv1.RemoveNodeRequest{RequestId: requestID(), Ref: ms[1].name}); err != nil {
			t.Errorf("remove the node that has left: %v, want no need for a demotion", err)
		}
	})
}

// manager returns a manager that answers.
func (mh *memberHistory) manager() (m *host) {
	mh.c.until(lease, "a manager that answers", func() bool {
		for _, m = range mh.c.hosts {
			if m != mh.lost && m.nodesIfManager() != nil {
				return true
			}
		}
		return false
	})
	return m
}

// write creates a service. Each attempt chooses a manager, because the last one may have been demoted.
func (mh *memberHistory) write(name string) {
	mh.c.until(30*time.Second, "a write of "+name, func() bool {
		_, err := mh.manager().create(time.Second, replicated(name, 0))
		return err == nil || errdefs.IsAlreadyExists(err)
	})
}

// change requests a change, which the managers may refuse.
func (mh *memberHistory) change() {
	h := mh.c.hosts[mh.rng.IntN(len(mh.c.hosts))]
	req := &controlv1.UpdateNodeRequest{RequestId: requestID(), Ref: h.name}
	switch mh.rng.IntN(6) {
	case 0, 1:
		req.Role = new(asManager)
	case 2:
		req.Role = new(asWorker)
	case 3, 4:
		req.Witness, req.ReplaceWitness = new(true), mh.rng.IntN(2) == 0
	default:
		req.Witness = new(false)
	}
	ctx, stop := mh.c.within(10 * time.Second)
	defer stop()
	_, err := mh.manager().control().UpdateNode(ctx, req)
	mh.c.t.Logf("%v: %v", req, err)
}

// loseOrStart starts the lost host. Without one, it may kill a host if the other voters are a quorum.
func (mh *memberHistory) loseOrStart() {
	if mh.lost != nil {
		mh.lost.start()
		mh.lost = nil
		time.Sleep(time.Duration(mh.rng.IntN(20000)) * time.Millisecond)
		return
	}
	h, wanted := mh.c.hosts[mh.rng.IntN(len(mh.c.hosts))], mh.rng.IntN(2) == 0
	if g := mh.group(); wanted && g.unreachable == 0 && g.managers+g.votingWitnesses >= 3 {
		mh.c.t.Logf("kill %s", h.name)
		mh.lost = h
		h.kill()
	}
}

// memberCounts counts the members of the raft group. managers are only those that vote.
type memberCounts struct{ managers, witnesses, votingWitnesses, learners, unreachable int }

func (mh *memberHistory) group() (g memberCounts) {
	for _, n := range mh.manager().nodesIfManager() {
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

func (mh *memberHistory) check() {
	ctx, stop := mh.c.within(10 * time.Second)
	defer stop()
	if got, err := mh.manager().control().ListServices(ctx, &controlv1.ListServicesRequest{}); err != nil || len(got.GetServices()) != memberSteps {
		mh.c.t.Errorf("%d services, error %v; want %d", len(got.GetServices()), err, memberSteps)
	}
	g := mh.group()
	if g.unreachable+g.learners > 0 || g.witnesses > 1 || g.witnesses == 1 && (g.votingWitnesses == 1) != (g.managers%2 == 0) {
		mh.c.t.Errorf("members: %+v; want all reachable, no learner, and at most one witness, which votes beside an even number of managers", g)
	}
}
