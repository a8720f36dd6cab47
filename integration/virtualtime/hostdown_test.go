package virtualtime

import (
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// runOnFailure creates the service "web" with the restart condition on-failure, on any
// node or with the given constraints. It waits until all tasks run.
func (h *host) runOnFailure(n uint64, constraints ...string) {
	h.c.t.Helper()
	ctx, stop := h.c.within(5 * time.Second)
	defer stop()
	spec, tmpl := replicated("web", n), template("app:1")
	spec.Restart = &modelv1.RestartPolicy{Condition: modelv1.RestartCondition_RESTART_CONDITION_ON_FAILURE}
	tmpl.Placement.Constraints = constraints
	if _, err := h.control().CreateService(ctx, &controlv1.CreateServiceRequest{RequestId: requestID(), Spec: spec, Template: tmpl}); err != nil {
		h.c.t.Fatal(err)
	}
	h.c.until(5*time.Second, "all tasks running", func() bool { return len(h.tasks("web", isRunning)) == int(n) })
}

// slowStop makes the host's containers take d to stop.
func (h *host) slowStop(d time.Duration) {
	h.containers.SetScript(func(exec.Spec) exectest.Script { return exectest.Script{StopDelay: d} })
}

func TestHostShutdownStopsContainersBeforeReplacement(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		ws := c.workers(2, m)
		ws[0].slowStop(4 * time.Second)
		m.runOnFailure(4, onWorkers)

		began, off := time.Now(), make(chan time.Duration, 1)
		go func() { ws[0].powerOff(); off <- time.Since(began) }()
		c.throughout(3900*time.Millisecond, "two tasks on each host, the node ready", func() bool {
			return len(m.tasks("web", every)) == 4 && len(ws[0].containers.Running()) == 2 && m.state(ws[0]) == ready
		})
		if took := <-off; took > 5*time.Second {
			t.Errorf("the shutdown took %v, want the 4s of its containers and at most 1s more", took)
		}
		c.until(time.Second, "four tasks on the other host", func() bool { return len(ws[1].containers.Running()) == 4 })
		if got := m.state(ws[0]); got != down {
			t.Errorf("the node is %v, want down", got)
		}
		for _, v := range m.tasks("web", on(ws[0])) {
			if got := v.GetTask().GetStatus().GetState(); got != modelv1.TaskState_TASK_STATE_ORPHANED {
				t.Errorf("a task of the host is %v, want orphaned", got)
			}
		}
	})
}

func TestSingleHostRunsTasksAgainAfterReboot(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		one := c.host("one")
		one.init(nil)
		one.runOnFailure(2)
		one.powerOff()
		one.boot()
		one.start()
		c.until(10*time.Second, "the manager leading again", func() bool { return one.nodesIfManager() != nil })
		c.until(20*time.Second, "two tasks running again", func() bool {
			return len(one.tasks("web", isRunning)) == 2 && len(one.containers.Running()) == 2
		})
	})
}

func TestLeaderTransfersLeadershipAtHostShutdown(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		for _, m := range ms {
			m.slowStop(5 * time.Second)
		}
		ms[0].runOnFailure(3)
		leader := func() string {
			for name, v := range ms[1].nodes() {
				if v.GetManager().GetLeader() {
					return name
				}
			}
			return ""
		}
		if got := leader(); got != ms[0].name {
			t.Fatalf("%s leads, want the first manager", got)
		}
		off := make(chan struct{})
		go func() { ms[0].powerOff(); close(off) }()
		c.until(3*time.Second, "another leader", func() bool { return leader() != "" && leader() != ms[0].name })
		c.throughout(time.Second, "the former leader still serving requests", func() bool {
			return len(ms[0].tasks("web", every)) == 3 && len(ms[0].containers.Running()) == 1
		})
		<-off
		c.until(3*time.Second, "three tasks on two hosts", func() bool {
			return len(ms[1].containers.Running())+len(ms[2].containers.Running()) == 3
		})
	})
}

func TestATaskWithALocalVolumeWaitsForAHostThatHasShutDown(t *testing.T) {
	withSickCase(t, 2, func(h *sickCase) {
		_, w := h.run(replicated("app", 1), templateWithData())
		w.powerOff()
		h.pass(10 * time.Minute)
		h.want(len(h.appHosts()) == 0, "the task has left its data")
		w.boot()
		w.start()
		h.pass(10 * time.Second)
		h.want(len(w.containers.Running()) == 1, "the task still waits")
	})
}
