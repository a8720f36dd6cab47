package virtualtime

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/internal/testenv"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTasksAreSpreadEvenly(t *testing.T) {
	inQuickBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		ws := c.workers(2, m)
		m.mustRun("web", 4)
		for _, w := range ws {
			if got := len(w.containers.Running()); got != 2 {
				t.Errorf("%s runs %d containers, want 2", w.name, got)
			}
		}
	})
}

func TestTasksOfUnreachableHostAreReplacedAfterLease(t *testing.T) {
	inQuickBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		ws := c.workers(3, m)
		m.mustRun("web", 6)
		unreachable := ws[0]
		lost := ids(m.tasks("web", on(unreachable)))
		kept := ids(m.tasks("web", func(v *taskView) bool { return !on(unreachable)(v) }))
		began := time.Now()
		c.net.isolate(unreachable.addr, true)

		c.throughout(lease-oldestHeartbeat-leaderTick, "six tasks, none replaced", func() bool {
			return len(m.tasks("web", wasReleased)) == 6
		})
		if m.state(unreachable) != unknown {
			t.Errorf("the unreachable node is %v before the end of its lease, want unknown", m.state(unreachable))
		}
		var since time.Time
		for _, v := range m.tasks("web", on(unreachable)) {
			since = time.Unix(0, v.GetUnknownSince())
			if v.GetUnknownSince() == 0 || since.After(began) || began.Sub(since) > oldestHeartbeat+leaderTick {
				t.Errorf("a task of the unreachable host is unknown since %v, want the last heartbeat before %v", since, began)
			}
		}
		c.until(4*time.Second, "six tasks running elsewhere", func() bool {
			return len(m.tasks("web", isRunning)) == 6 && len(ws[1].containers.Running())+len(ws[2].containers.Running()) == 6
		})
		if waited := time.Since(since); waited < lease-leaderTick {
			t.Errorf("tasks replaced %v after the last heartbeat, want a whole lease", waited)
		}
		if m.state(unreachable) != down {
			t.Errorf("the node is %v when its tasks are replaced, want down", m.state(unreachable))
		}
		if took := time.Since(began); took > lease+time.Second {
			t.Errorf("tasks replaced after %v, want no restart delay after the lease", took)
		}

		// The task runs twice for a while, because the managers cannot reach the node to
		// stop it.
		time.Sleep(30 * time.Second)
		if got := len(unreachable.containers.Running()); got != 2 {
			t.Errorf("the unreachable host runs %d containers, want 2", got)
		}
		moved := ids(m.tasks("web", isRunning))
		c.net.isolate(unreachable.addr, false)
		c.until(10*time.Second, "the containers of the returned host stopped and reported", func() bool {
			if len(unreachable.containers.Running()) > 0 {
				return false
			}
			for _, v := range m.tasks("web", on(unreachable)) {
				if slices.Contains(lost, ids([]*taskView{v})[0]) && v.GetTask().GetStatus().GetState() != modelv1.TaskState_TASK_STATE_SHUTDOWN {
					return false
				}
			}
			return m.state(unreachable) == ready
		})
		if got := m.tasks("web", on(unreachable)); len(got) < len(lost) {
			t.Errorf("%d tasks of the returned host in the history, want %d", len(got), len(lost))
		}
		c.throughout(30*time.Second, "the replacement tasks unchanged", func() bool {
			return slices.Equal(ids(m.tasks("web", isRunning)), moved)
		})
		for _, k := range kept {
			if !slices.Contains(moved, k) {
				t.Errorf("task %s does not run, although its host was never lost", k)
			}
		}
	})
}

func TestAnAgentThatRestartsWithinItsLeaseKeepsItsTasks(t *testing.T) {
	inQuickBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		ws := c.workers(2, m)
		m.mustRun("web", 4)
		before := ids(m.tasks("web", every))
		ws[0].kill()
		time.Sleep(5 * time.Second)
		ws[0].start()
		c.until(3*time.Second, "every task reported as running", func() bool { return len(m.tasks("web", isRunning)) == 4 })
		time.Sleep(2 * lease)
		if after := ids(m.tasks("web", every)); !slices.Equal(before, after) {
			t.Errorf("tasks %v after the restart, want %v", after, before)
		}
		for _, task := range ws[0].containers.Tasks() {
			if got := ws[0].containers.Starts(task); got != 1 {
				t.Errorf("task %s was started %d times", task, got)
			}
		}
	})
}

func TestTasksOfRebootedHostAreReplacedAtOnce(t *testing.T) {
	inQuickBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		ws := c.workers(2, m)
		m.mustRun("web", 4)
		ws[0].kill()
		ws[0].containers.Reboot()
		ws[0].boot()
		time.Sleep(2 * time.Second)
		ws[0].start()
		// The restart policy's delay of 5 s applies, because the ended containers are
		// known to be gone.
		c.until(lease-2*time.Second, "four tasks running", func() bool {
			return len(m.tasks("web", isRunning)) == 4 && len(ws[0].containers.Running())+len(ws[1].containers.Running()) == 4
		})
	})
}

func TestAnnouncedRestartExtendsLeaseToOneMinute(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		ws := c.workers(2, m)
		m.mustRun("web", 4)
		before := ids(m.tasks("web", every))
		ws[0].shutdown()
		c.throughout(58*time.Second, "four tasks, none replaced", func() bool {
			return slices.Equal(ids(m.tasks("web", every)), before)
		})
		ws[0].start()
		c.until(3*time.Second, "every task reported as running", func() bool { return len(m.tasks("web", isRunning)) == 4 })
		if after := ids(m.tasks("web", every)); !slices.Equal(before, after) {
			t.Errorf("tasks %v after the restart, want %v", after, before)
		}

		ws[0].shutdown()
		took := c.until(70*time.Second, "four tasks running on the other host", func() bool {
			return len(ws[1].containers.Running()) == 4
		})
		if took < 59*time.Second {
			t.Errorf("tasks replaced %v after the announced restart, want a minute", took)
		}
	})
}

func TestDrainMovesTasksAndActiveDoesNotMoveThemBack(t *testing.T) {
	inQuickBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		ws := c.workers(2, m)
		m.mustRun("web", 4)
		if err := m.update(ws[0], 0, modelv1.Availability_AVAILABILITY_DRAIN); err != nil {
			t.Fatal(err)
		}
		c.until(3*time.Second, "four tasks on the other host", func() bool {
			return len(ws[0].containers.Running()) == 0 && len(ws[1].containers.Running()) == 4
		})
		if err := m.update(ws[0], 0, modelv1.Availability_AVAILABILITY_ACTIVE); err != nil {
			t.Fatal(err)
		}
		c.throughout(20*time.Second, "four tasks on the other host", func() bool { return len(ws[1].containers.Running()) == 4 })
	})
}

func TestAnnouncedHostShutdownReplacesTasksAtOnce(t *testing.T) {
	inQuickBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		ws := c.workers(2, m)
		m.mustRun("web", 4)
		ws[0].shutdown()
		a := ws[0].runAgentOnly()
		c.until(5*time.Second, "every task reported as running", func() bool { return len(m.tasks("web", isRunning)) == 4 })
		ctx, stop := c.within(5 * time.Second)
		defer stop()
		if err := a.agent.AnnounceStop(ctx, modelv1.Farewell_FAREWELL_HOST_DOWN); err != nil {
			t.Fatal(err)
		}
		a.stop()
		took := c.until(2*time.Second, "four tasks on the other host", func() bool { return len(ws[1].containers.Running()) == 4 })
		t.Logf("replaced after %v", took)
		if got := m.state(ws[0]); got != down {
			t.Errorf("the node is %v, want down", got)
		}
	})
}

func TestARemovedNodeIsCutOffAndItsCertificateRefused(t *testing.T) {
	inQuickBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		ws := c.workers(3, m)
		m.mustRun("web", 6)

		gone := ws[0] // removed while it is down
		gone.kill()
		c.until(lease+2*time.Second, "the dead node down", func() bool { return m.state(gone) == down })
		ctx, stop := c.within(10 * time.Second)
		defer stop()
		if _, err := m.control().RemoveNode(ctx, &controlv1.RemoveNodeRequest{RequestId: requestID(), Ref: gone.id.String()}); err != nil {
			t.Fatal(err)
		}
		gone.start()
		refused := func(h *host) func() bool {
			return func() bool {
				ctx, stop := c.within(time.Second)
				defer stop()
				info, err := h.local().Info(ctx, &localv1.InfoRequest{})
				return err == nil && info.GetState() == localv1.State_STATE_ERROR && info.GetError() != ""
			}
		}
		c.until(5*time.Second, "the removed node in the error state", refused(gone))

		live := ws[1] // removed by force while it runs
		if _, err := m.control().RemoveNode(ctx, &controlv1.RemoveNodeRequest{RequestId: requestID(), Ref: live.id.String(), Force: true}); err != nil {
			t.Fatal(err)
		}
		c.until(time.Second, "the running node in the error state after its removal", refused(live))
		// Right after the removal, its tasks are not replaced yet.
		c.until(10*time.Second, "all tasks on the remaining worker, none on a removed node", func() bool {
			run := m.tasks("web", isRunning)
			return len(run) == 6 && !slices.ContainsFunc(run, func(v *taskView) bool { return !on(ws[2])(v) })
		})

		if err := <-live.leaving(false); err != nil {
			t.Fatalf("leave on the removed node: %v, want success", err)
		}
		if n := len(live.containers.Tasks()); n > 0 {
			t.Errorf("%d containers are left on the removed node, want 0", n)
		}
		live.join(m, asWorker)
	})
}

func TestRollingUpdateRespectsParallelism(t *testing.T) {
	inQuickBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		ws := c.workers(3, m)
		for _, w := range ws {
			w.containers.SetScript(func(exec.Spec) exectest.Script {
				return exectest.Script{PrepareDelay: 300 * time.Millisecond, StartDelay: 100 * time.Millisecond, StopDelay: 400 * time.Millisecond}
			})
		}
		spec := replicated("web", 10)
		spec.Update = &modelv1.UpdateConfig{Parallelism: 2, Monitor: int64(time.Second)}
		if _, err := m.create(5*time.Second, spec); err != nil {
			t.Fatal(err)
		}
		up := func() (n int) {
			for _, w := range ws {
				n += len(w.containers.Running())
			}
			return n
		}
		c.until(5*time.Second, "ten containers", func() bool { return up() == 10 })
		before := ids(m.tasks("web", isRunning))

		ctx, stop := c.within(5 * time.Second)
		defer stop()
		got, err := m.control().GetService(ctx, &controlv1.GetServiceRequest{Ref: "web"})
		if err != nil {
			t.Fatal(err)
		}
		_, err = m.control().UpdateService(ctx, &controlv1.UpdateServiceRequest{
			RequestId: requestID(), Ref: "web", Version: got.GetService().GetService().GetMeta().GetVersion(),
			Spec: spec, Template: template("app:2"),
		})
		if err != nil {
			t.Fatal(err)
		}
		least := 10
		c.until(time.Minute, "every task of the new revision", func() bool {
			least = min(least, up())
			fresh := 0
			for _, v := range m.tasks("web", isRunning) {
				if v.GetTask().GetRevision() == 2 {
					fresh++
				}
			}
			return fresh == 10
		})
		if least < 8 || least == 10 {
			t.Errorf("the minimum was %d running containers, want 8 (two slots at a time)", least)
		}
		for _, x := range ids(m.tasks("web", isRunning)) {
			if slices.Contains(before, x) {
				t.Errorf("task %s of the old revision still runs", x)
			}
		}
		c.until(5*time.Second, "the update reported as completed", func() bool {
			got, err := m.control().GetService(t.Context(), &controlv1.GetServiceRequest{Ref: "web"})
			return err == nil && got.GetService().GetService().GetUpdate().GetState() == modelv1.UpdateState_UPDATE_STATE_COMPLETED
		})
	})
}

func TestNodeWithoutJournalStaysReadyAndKeepsTasks(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		ws := c.workers(2, m)
		m.mustRun("web", 4)
		before := ids(m.tasks("web", every))
		for range 3 { // each session has a higher counter
			ws[0].kill()
			time.Sleep(time.Second)
			ws[0].start()
			time.Sleep(heartbeatPeriod + time.Second) // a node that never sends a heartbeat becomes Down
		}
		ws[0].kill()
		ws[0].await()
		if err := os.RemoveAll(filepath.Join(ws[0].disk, "state", "agent")); err != nil {
			t.Fatal(err)
		}
		ws[0].start()
		c.until(heartbeatPeriod, "the node ready again", func() bool { return m.state(ws[0]) == ready })
		c.throughout(2*lease, "the node ready", func() bool { return m.state(ws[0]) == ready })
		if after := ids(m.tasks("web", isRunning)); !slices.Equal(before, after) {
			t.Errorf("tasks %v run, want the same as before: %v", after, before)
		}
	})
}

// TestFailingTasksDelayNoOtherService runs a service whose 200 tasks end again and again.
func TestFailingTasksDelayNoOtherService(t *testing.T) {
	testenv.Long(t)
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		for _, w := range c.workers(5, ms[0]) {
			w.containers.SetScript(func(s exec.Spec) exectest.Script {
				if s.ServiceName != "failing" {
					return exectest.Script{}
				}
				return exectest.Script{Ends: true, RunFor: 100 * time.Millisecond, Exit: exec.Exit{Code: 1}}
			})
		}
		ms[0].ready(8)
		const replicas = 200
		if _, err := ms[0].create(5*time.Second, replicated("failing", replicas)); err != nil {
			t.Fatal(err)
		}
		failed := func(v *taskView) bool {
			return v.GetTask().GetStatus().GetState() == modelv1.TaskState_TASK_STATE_FAILED
		}
		c.until(time.Minute, "each task failed at least twice", func() bool { return len(ms[0].tasks("failing", failed)) >= 2*replicas })
		ms[0].mustRun("web", 5)
		c.throughout(time.Minute, "a limited history and the other service unchanged", func() bool {
			return len(ms[0].tasks("failing", every)) <= 7*replicas && len(ms[0].tasks("web", isRunning)) == 5
		})
	})
}
