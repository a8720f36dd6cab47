package virtualtime

import (
	"slices"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/internal/id"
)

// A database often ends when its disk answers again, and the agent ends a program that a repaired containerd has forgotten.
func TestAProgramThatEndsJustAfterTheRepairOfItsNodeRestartsWithItsData(t *testing.T) {
	for name, calls := range map[string]exectest.Calls{"disk": exectest.Writes, "runtime": exectest.Reads} {
		t.Run(name, func(t *testing.T) {
			withSickCase(t, 2, func(h *sickCase) {
				task, w := h.run(replicated("app", 1), templateWithData())
				h.hangIn(w, calls)
				h.pass(3 * time.Minute)
				h.cure(w)
				h.pass(2 * time.Second)
				w.containers.Exit(task, exec.Exit{Code: 1})
				h.pass(2 * time.Minute)
				h.want(slices.Equal(h.appHosts(), []*host{w}), "the task has left its data")
			})
		})
	}
}

func TestATaskStaysWithItsDataIfARebootRepairsItsNode(t *testing.T) {
	withSickCase(t, 2, func(h *sickCase) {
		_, w := h.run(replicated("app", 1), templateWithData())
		h.hangIn(w, exectest.Reads)
		h.pass(3 * time.Minute)
		h.damage(w)
		h.cure(w)
		h.pass(2 * time.Minute)
		h.want(slices.Equal(h.appHosts(), []*host{w}), "the task has left its data")
	})
}

func TestATaskWithACacheWhoseStartARebootInterruptsIsReplacedWithoutTheRuntime(t *testing.T) {
	withSickCase(t, 2, func(h *sickCase) {
		h.setScript(func(exec.Spec) exectest.Script { return exectest.Script{StartDelay: 30 * time.Second} })
		_, w := h.run(replicated("app", 1), templateWith(cacheMount()))
		h.damage(w)
		h.pass(10 * time.Minute)
		if len(h.appHosts()) == 0 {
			h.c.t.Error("no program runs after 10 minutes")
		}
		h.manager.setAvailability(w, drainedNode)
		h.pass(20 * time.Minute)
		h.want(len(h.appHosts()) == 1, "no program runs 20 minutes after a drain")
	})
}

func TestADrainMovesATaskWithACacheWhoseRuntimeHasEndedBeforeItsStart(t *testing.T) {
	withSickCase(t, 2, func(h *sickCase) {
		for _, w := range h.workers {
			w.containers.Hang(exectest.Starts)
		}
		_, w := h.run(replicated("app", 1), templateWith(cacheMount()))
		h.sick[w] = true
		w.containers.SetDown(true)
		for _, w := range h.workers {
			w.containers.Hang(0)
		}
		h.manager.setAvailability(w, drainedNode)
		h.pass(10 * time.Minute)
		h.want(len(h.appHosts()) == 1, "no program runs 10 minutes after a drain")
	})
}

func TestATaskWithDataWaitsForANodeThatStaysSick(t *testing.T) {
	for name, fault := range map[string]func(*sickHistory, *host){
		"disk": func(h *sickHistory, w *host) { h.sick[w] = true; w.containers.Hang(exectest.Writes); h.endPrograms(w) },
		"boot": (*sickHistory).damage,
	} {
		t.Run(name, func(t *testing.T) {
			withSickHosts(t, 1, func(h *sickHistory) {
				w := h.hostOf(id.Of(h.c.hosts[0].tasks("db", isRunning)[0].GetTask().GetNode()))
				fault(h, w)
				h.pass(3 * time.Minute) // the rules check that the slot does not start elsewhere
				h.cure(w)
				h.pass(time.Minute)
				if got := h.c.hosts[0].tasks("db", isRunning); len(got) != 2 || !slices.ContainsFunc(got, on(w)) {
					h.c.t.Errorf("db does not run on its repaired host\n%s", h.traceOf("db"))
				}
			})
		})
	}
}
