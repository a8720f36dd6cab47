package virtualtime

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	day = 24 * time.Hour

	forceNewCommand = "ctl swarm init --force-new-cluster"
	joinCommand     = "ctl swarm join"
)

// forceNew makes the host the only manager of its swarm.
func (h *host) forceNew() (*localv1.InitResponse, error) {
	ctx, stop := h.c.within(time.Minute)
	defer stop()
	return h.local().Init(ctx, &localv1.InitRequest{ForceNewCluster: true})
}

// mustForceNew returns the join token that the command prints.
func (h *host) mustForceNew() string {
	h.c.t.Helper()
	resp, err := h.forceNew()
	if err != nil {
		h.c.t.Fatalf("force a new cluster on %s: %v", h.name, err)
	}
	return resp.GetWorkerToken()
}

// cutPower ends the daemons and containers of the hosts at once, and starts the daemons again after d.
func cutPower(hosts []*host, d time.Duration) {
	for _, h := range hosts {
		h.kill()
	}
	for _, h := range hosts {
		h.await()
		h.containers.Reboot()
		h.boot()
	}
	time.Sleep(d)
	for _, h := range hosts {
		h.start()
	}
}

// awaitAdvice waits until the error in "ctl info" names a command.
func (h *host) awaitAdvice(command string) {
	h.c.t.Helper()
	for began := time.Now(); !strings.Contains(h.info().GetError(), command); time.Sleep(200 * time.Millisecond) {
		if time.Since(began) > time.Minute {
			h.c.t.Fatalf("the error of %s is %q, want one that names %q", h.name, h.info().GetError(), command)
		}
	}
}

// awaitWorking waits until the hosts have no error and are ready. The state alone may be older than an outage.
func (h *host) awaitWorking(hosts ...*host) {
	h.c.t.Helper()
	time.Sleep(2 * lease)
	h.c.until(time.Minute, "every node ready and without an error", func() bool {
		return !slices.ContainsFunc(hosts, func(n *host) bool { return h.state(n) != ready || n.info().GetError() != "" })
	})
}

func TestASwarmThatWasOffFor40DaysReturnsByTheCommandsInItsErrors(t *testing.T) {
	for _, managers := range []int{1, 3} {
		t.Run(fmt.Sprintf("%d managers", managers), func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *cluster) {
				ms := c.managers(managers, nil)
				w := c.workers(1, ms[0])[0]
				ms[0].mustRun("web", 1)
				cutPower(c.hosts, 40*day)
				ms[0].awaitAdvice(forceNewCommand)
				if _, err := ms[0].create(5*time.Second, replicated("idle", 0)); managers > 1 && !strings.Contains(rpc.HintOf(err), forceNewCommand) {
					t.Errorf("a change without a leader: %v, hint %q; want %q", err, rpc.HintOf(err), forceNewCommand)
				}
				token := ms[0].mustForceNew()
				for _, m := range ms[1:] {
					m.awaitAdvice(joinCommand)
					m.mustJoinAgain(token, ms[0])
				}
				ms[0].awaitWorking(c.hosts...)
				c.until(time.Minute, "the task running", func() bool { return len(ms[0].tasks("web", isRunning)) == 1 })
				if who := identityOf(t, w); who.Node != w.id {
					t.Errorf("the worker is node %s, want %s", who.Node, w.id)
				}
			})
		})
	}
}

func TestAManagerThatWasOffFor40DaysJoinsTheOthers(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		ms[2].kill()
		for range 2 { // the others renew their certificates in between
			cutPower(ms[:2], 20*day)
			ms[0].awaitWorking(ms[:2]...)
		}
		ms[2].start()
		ms[2].awaitAdvice(joinCommand)
		if _, err := ms[2].forceNew(); !errdefs.IsFailedPrecondition(err) || !strings.Contains(rpc.HintOf(err), "ctl swarm join") {
			t.Fatalf("force a new cluster: %v, hint %q; want a refusal that names the join", err, rpc.HintOf(err))
		}
		ms[2].mustJoinAgain(ms[0].defaultToken(), ms[0])
		ms[0].awaitWorking(ms...)
		if m := ms[0].member(ms[2]); !m.GetVoter() {
			t.Errorf("the member is %v, want a voter", m)
		}
	})
}

// TestAWorkerThatRenewedWhileTheForcedManagerWasOffNamesTheJoin: the manager has no record of its certificate.
func TestAWorkerThatRenewedWhileTheForcedManagerWasOffNamesTheJoin(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, &modelv1.ClusterSpec{CertExpiry: int64(10 * day), ManagerCertExpiry: int64(30 * day)})
		w := c.workers(1, ms[0])[0]
		ms[2].ready(4)
		ms[2].kill()
		cutPower([]*host{ms[0], ms[1], w}, 9*day)
		c.until(time.Minute, "the renewal", func() bool { return identityOf(t, w).Generation > 1 })
		ms[0].kill()
		ms[1].kill()
		ms[2].start()
		token := ms[2].mustForceNew()
		w.awaitAdvice(`run "ctl swarm join" on that node`)
		w.mustJoinAgain(token, ms[2])
		ms[2].awaitWorking(ms[2], w)
	})
}

func TestANewClusterIsNotForcedBesideAQuorum(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		refused := func(m *host, when string) {
			t.Helper()
			if _, err := m.forceNew(); !errdefs.IsFailedPrecondition(err) || !strings.Contains(rpc.HintOf(err), "ctl node demote") {
				t.Fatalf("%s: %v, hint %q; want a refusal that names the demotion", when, err, rpc.HintOf(err))
			}
		}
		refused(ms[0], "on the leader")
		refused(ms[1], "on a follower")
		ms[1].restart(false)
		refused(ms[1], "right after a restart")
		ms[2].kill()
		refused(ms[1], "with two of three managers")
		ms[0].kill()
		ms[1].mustForceNew()
		ms[1].mustForceNew() // the only manager may, for example to change its address
	})
}

// TestARefusedWitnessPauses loses both managers while a worker becomes the witness. Its desired state is then older than
// the forced cluster.
func TestARefusedWitnessPauses(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		const mostAttempts = 20
		ms := c.managers(2, nil)
		w := c.workers(1, ms[0])[0]
		time.Sleep(5 * time.Second)
		var lost atomic.Bool
		var attempts atomic.Int32
		c.log.observe(func(r record) {
			if strings.Contains(r.message, "member added as a learner") && lost.CompareAndSwap(false, true) {
				for _, m := range ms {
					m.stack.kill()
					m.stop()
				}
			}
			if r.message == "witness removed" && attempts.Add(1) == mostAttempts { // virtual time stands still in a loop without a pause
				w.stack.kill()
				w.stop()
			}
		})
		ctx, stop := c.within(10 * time.Second)
		defer stop()
		if _, err := ms[0].control().UpdateNode(ctx, &controlv1.UpdateNodeRequest{RequestId: requestID(), Ref: w.name, Witness: new(true)}); err != nil {
			t.Logf("the answer was lost with the manager: %v", err)
		}
		c.until(time.Minute, "the loss of the managers", lost.Load)
		cutPower(ms[:1], 3*time.Second)
		time.Sleep(3 * time.Second)
		ms[0].mustForceNew()
		time.Sleep(30 * time.Second)
		if n := attempts.Load(); n >= mostAttempts {
			t.Fatalf("the witness has created and deleted its log %d times", n)
		}
		ms[0].awaitWorking(ms[0], w)
	})
}

// renumber restarts the daemons with addresses of another subnet.
func renumber(hosts []*host, subnet int) {
	for _, h := range hosts {
		h.kill()
	}
	for _, h := range hosts {
		h.addr = fmt.Sprintf("10.%d.0.%d", subnet, slices.Index(h.c.hosts, h)+1)
		h.start()
	}
}

func TestManagersThatAllHaveNewAddressesReturnByTheCommandsInTheirErrors(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		w := c.workers(1, ms[0])[0]
		ms[0].mustRun("web", 2)
		before, token := ids(ms[0].tasks("web", isRunning)), ms[0].defaultToken()
		renumber(c.hosts, 1)
		ms[0].awaitAdvice(forceNewCommand)
		w.awaitAdvice(joinCommand)
		if _, err := w.joinAgain(token, ms[0]); !strings.Contains(rpc.HintOf(err), `"ctl info" on each manager`) {
			t.Errorf("join without a leader: %v, hint %q; want where to look", err, rpc.HintOf(err))
		}
		token = ms[0].mustForceNew()
		for _, h := range []*host{w, ms[1], ms[2]} {
			h.mustJoinAgain(token, ms[0])
		}
		for _, m := range ms[1:] {
			if err := ms[0].update(m, asManager, 0); err != nil {
				t.Fatal(err)
			}
			c.until(time.Minute, "the vote of "+m.name, func() bool { return ms[0].member(m).GetVoter() })
		}
		ms[0].awaitWorking(c.hosts...)
		if after := ids(ms[0].tasks("web", isRunning)); !slices.Equal(after, before) {
			t.Errorf("tasks %v run, want %v", after, before)
		}
	})
}

func TestOneManagerWithANewAddressGetsNoAdviceToForceACluster(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		renumber(ms[2:], 1)
		c.throughout(3*lease, "no such advice", func() bool { return !strings.Contains(ms[2].info().GetError(), forceNewCommand) })
		ms[0].awaitWorking(ms...)
	})
}
