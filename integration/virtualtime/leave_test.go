package virtualtime

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// leaving starts to remove h from its swarm and returns a channel for the result.
func (h *host) leaving(force bool) <-chan error {
	left := make(chan error, 1)
	go func() {
		ctx, stop := h.c.within(time.Minute)
		defer stop()
		_, err := h.local().Leave(ctx, &localv1.LeaveRequest{Force: force})
		left <- err
	}()
	return left
}

func TestLeaveStopsContainersBeforeReplacement(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		ws := c.workers(2, m)
		ws[0].slowStop(4 * time.Second)
		m.mustRun("web", 4)
		left := ws[0].leaving(false)
		c.throughout(3900*time.Millisecond, "four tasks, and two containers on the leaving host", func() bool {
			return len(m.tasks("web", every)) == 4 && len(ws[0].containers.Running()) == 2
		})
		if err := <-left; err != nil {
			t.Fatal(err)
		}
		if n := len(ws[0].containers.Tasks()); n > 0 {
			t.Errorf("%d containers are left, want 0", n)
		}
		c.until(2*time.Second, "four tasks on the other host", func() bool { return len(ws[1].containers.Running()) == 4 })
		if got := m.state(ws[0]); got != down {
			t.Errorf("the node is %v, want down", got)
		}
	})
}

func TestForcedLeaveSkipsGracePeriods(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		w := c.workers(1, m)[0]
		w.slowStop(9 * time.Second)
		m.mustRun("web", 2)
		first := w.leaving(false)
		time.Sleep(time.Second)
		if n := len(w.containers.Running()); n != 2 {
			t.Fatalf("%d containers run during their grace period, want 2", n)
		}
		ctx, stop := c.within(time.Second)
		defer stop()
		if _, err := w.local().Init(ctx, &localv1.InitRequest{AdvertiseAddr: w.addr}); err == nil {
			t.Error("init on a leaving node succeeded, want an error")
		}
		began := time.Now()
		if err := <-w.leaving(true); err != nil {
			t.Fatal(err)
		}
		if err := <-first; err != nil {
			t.Errorf("the first leave command returned %v, want success", err)
		}
		if took := time.Since(began); took > 3*time.Second || len(w.containers.Tasks()) > 0 {
			t.Errorf("the forced leave took %v and left %d containers, want at most 3s and none", took, len(w.containers.Tasks()))
		}
	})
}

func TestDaemonStoppedDuringLeaveKeepsIdentity(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		w := c.workers(1, m)[0]
		w.slowStop(9 * time.Second)
		m.mustRun("web", 2)
		left := w.leaving(false)
		time.Sleep(time.Second)
		w.shutdown()
		if err := <-left; err == nil {
			t.Error("leave succeeded although the daemon stopped, want an error")
		}
		w.start()
		c.until(5*time.Second, "the node a ready worker again", func() bool {
			return m.state(w) == ready && m.nodes()[w.name].GetNode().GetRole() == modelv1.Role_ROLE_WORKER
		})
		c.until(30*time.Second, "its tasks running", func() bool { return len(w.containers.Running()) == 2 })
	})
}

// returnAfterRemoval kills a manager, removes its node, and starts it again.
func (h *host) returnAfterRemoval(leader *host) {
	c := h.c
	c.t.Helper()
	h.kill()
	if err := leader.update(h, asWorker, 0); err != nil {
		c.t.Fatal(err)
	}
	c.until(time.Minute, "the former manager removed", func() bool {
		ctx, stop := c.within(10 * time.Second)
		defer stop()
		_, err := leader.control().RemoveNode(ctx, &controlv1.RemoveNodeRequest{RequestId: requestID(), Ref: h.id.String(), Force: true})
		return err == nil
	})
	h.start()
	c.until(time.Minute, "the host aware of its removal", func() bool { return strings.Contains(h.info().GetError(), "was removed from the swarm") })
}

func TestARemovedManagerIsToldToLeaveWithForce(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		gone := ms[2]
		if err := <-gone.leaving(false); err == nil || !strings.Contains(err.Error(), "one of 3 managers") || !strings.Contains(rpc.HintOf(err), "ctl node demote") {
			t.Fatalf("a manager leaves: %v, hint %q; want a refusal that suggests a demotion", err, rpc.HintOf(err))
		}
		gone.returnAfterRemoval(ms[0])
		checkNoRecoveryAfterRemoval(gone)
		gone.restart(false)
		checkNoRecoveryAfterRemoval(gone)
		err := <-gone.leaving(false)
		if hint := rpc.HintOf(err); err == nil || !strings.Contains(err.Error(), "was removed from the swarm") || hint != `leave anyway with "ctl swarm leave --force"` {
			t.Errorf("a removed manager leaves: %v, hint %q; want its removal, and only --force as the way out", err, hint)
		}
		if err := <-gone.leaving(true); err != nil {
			t.Errorf("leave with force: %v", err)
		}
	})
}

// checkNoRecoveryAfterRemoval checks that a removed manager does not report a lost quorum, and does not recover from one.
func checkNoRecoveryAfterRemoval(gone *host) {
	gone.c.t.Helper()
	ctx, stop := gone.c.within(time.Minute)
	defer stop()
	_, recovery := gone.local().Init(ctx, &localv1.InitRequest{ForceNewCluster: true})
	_, read := gone.control().ListNodes(ctx, &controlv1.ListNodesRequest{})
	_, change := gone.create(5*time.Second, replicated("web", 1))
	for what, err := range map[string]error{"read": read, "change": change, "recovery": recovery} {
		if err == nil || !strings.Contains(err.Error(), "was removed from the swarm") || !strings.Contains(rpc.HintOf(err), "ctl swarm leave --force") {
			gone.c.t.Errorf("%s on a removed manager: %v, hint %q; want its removal and how to leave", what, err, rpc.HintOf(err))
		}
	}
	var header metadata.MD
	_, err := gone.control().ListNodes(rpc.Stale(ctx), &controlv1.ListNodesRequest{}, grpc.Header(&header))
	if f, _ := rpc.FreshnessOf(header); err != nil || !f.Removed {
		gone.c.t.Errorf("stale read on a removed manager: %v, %+v; want an answer that is marked", err, f)
	}
}

func TestARemovedManagerRecoversTheSwarmAfterTheOthersAreLost(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		ms[2].returnAfterRemoval(ms[0])
		ms[0].kill()
		ms[1].kill()
		ms[2].restart(false)
		ctx, stop := c.within(time.Minute)
		defer stop()
		if _, err := ms[2].local().Init(ctx, &localv1.InitRequest{ForceNewCluster: true}); err != nil {
			t.Errorf("recovery after a restart of the daemon: %v", err)
		}
	})
}

func TestAForcedLeaveWarnsOnlyIfItsVoteRemains(t *testing.T) {
	for _, tt := range []struct{ managers, dead, warnings int }{{1, 0, 0}, {3, 0, 0}, {3, 1, 2}} {
		t.Run(fmt.Sprintf("%d of %d managers are dead", tt.dead, tt.managers), func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *cluster) {
				ms := c.managers(tt.managers, nil)
				for _, m := range ms[:tt.dead] {
					m.kill()
				}
				time.Sleep(5 * time.Second)
				ctx, stop := c.within(time.Minute)
				defer stop()
				resp, err := ms[len(ms)-1].local().Leave(ctx, &localv1.LeaveRequest{Force: true})
				if err != nil || len(resp.GetWarnings()) != tt.warnings {
					t.Errorf("warnings %q, error %v; want %d and none", resp.GetWarnings(), err, tt.warnings)
				}
			})
		})
	}
}

func TestALeaveThatWouldEndTheQuorumIsRefusedWithTheNumbers(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		refuse := func(want string) {
			time.Sleep(5 * time.Second)
			for _, m := range ms[:2] { // the leader and a follower
				if err := <-m.leaving(false); err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("%s leaves: %v, want %q", m.name, err, want)
				}
			}
		}
		refuse("2 would remain")
		ms[2].kill()
		refuse("the swarm has no leader without it: of the others, 1 can be reached and 2 are needed")
	})
}

func TestAManagerThatLeavesIsNotChosenAsTheWitness(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		w := c.workers(1, ms[0])[0]
		ms[1].updateSettings(&modelv1.ClusterSpec{Witness: modelv1.WitnessMode_WITNESS_MODE_AUTO})
		time.Sleep(5 * time.Second)
		if err := <-ms[0].leaving(true); err != nil {
			t.Fatal(err)
		}
		c.until(10*time.Second, "the worker as the witness", func() bool { return ms[1].nodes()[w.name].GetNode().GetSpec().GetWitness() })
	})
}
