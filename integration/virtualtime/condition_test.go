package virtualtime

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/worker"
	"github.com/skep-project/skep/internal/durable/durabletest"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// agentJournal returns the path of the file in which the host's agent keeps its tasks.
func (h *host) agentJournal() (path string) {
	h.c.t.Helper()
	files, err := durabletest.Files(filepath.Join(h.disk, "state"))
	for at := range files {
		if filepath.Base(at) == worker.JournalName {
			path = at
		}
	}
	if err != nil || path == "" {
		h.c.t.Fatalf("%s has no journal: %v", h.name, err)
	}
	return path
}

// conditions returns the types of the conditions of a host's node, as a manager shows
// them.
func (h *host) conditions(of *host) (out []modelv1.NodeConditionType) {
	for _, c := range h.nodes()[of.name].GetNode().GetStatus().GetConditions() {
		out = append(out, c.GetType())
	}
	return out
}

// runsElsewhere creates a service and waits until all its tasks run, none of them on the
// given host.
func (h *host) runsElsewhere(not *host, name string, n uint64, most time.Duration) {
	h.c.t.Helper()
	if _, err := h.create(5*time.Second, replicated(name, n)); err != nil {
		h.c.t.Fatal(err)
	}
	h.c.until(most, fmt.Sprintf("%d tasks of %s running on the other hosts", n, name), func() bool {
		tasks := h.tasks(name, isRunning)
		return len(tasks) == int(n) && !slices.ContainsFunc(tasks, on(not))
	})
}

// TestWorkerWithFullDiskKeepsTasksAndGetsNoNewOnes checks a worker with a full disk.
// Its containers continue without replacement, it can still stop tasks, and it accepts
// new ones once there is space.
func TestWorkerWithFullDiskKeepsTasksAndGetsNoNewOnes(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		ws := c.workers(3, ms[0])
		ms[0].mustRun("web", 6)
		ms[0].ready(6)
		before, full := ids(ms[0].tasks("web", every)), ws[0]
		containers := full.containers.Running()
		reopen(t, full.agentJournal(), os.O_RDONLY)

		ms[0].runsElsewhere(full, "early", 6, 40*time.Second) // the scheduler may use the host until it learns of the full disk
		ms[0].runsElsewhere(full, "later", 6, 5*time.Second)
		c.throughout(2*lease, "the node ready and its tasks unchanged", func() bool {
			return ms[0].state(full) == ready && slices.Equal(ids(ms[0].tasks("web", every)), before)
		})
		if got := full.containers.Running(); !slices.Equal(got, containers) {
			t.Errorf("containers %v run on the full host, want %v", got, containers)
		}
		if got := ms[0].conditions(full); !slices.Contains(got, modelv1.NodeConditionType_NODE_CONDITION_TYPE_JOURNAL_UNWRITABLE) {
			t.Errorf("the node has the conditions %v, want JOURNAL_UNWRITABLE", got)
		}
		if err := ms[0].update(full, 0, modelv1.Availability_AVAILABILITY_DRAIN); err != nil {
			t.Fatal(err)
		}
		c.until(5*time.Second, "the drained host empty", func() bool { return len(full.containers.Running()) == 0 })

		reopen(t, full.agentJournal(), os.O_RDWR)
		c.until(30*time.Second, "no conditions", func() bool { return len(ms[0].conditions(full)) == 0 })
		if err := ms[0].update(full, 0, modelv1.Availability_AVAILABILITY_ACTIVE); err != nil {
			t.Fatal(err)
		}
		ms[0].mustRun("last", 3)
		if len(ms[0].tasks("last", on(full))) == 0 {
			t.Error("no task on the host after its disk has space, want some")
		}
	})
}

// TestAWorkerWithoutItsRuntimeGetsNoTasks checks that its tasks stay for a minute, and then run elsewhere.
func TestAWorkerWithoutItsRuntimeGetsNoTasks(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		ms := c.managers(3, nil)
		ws := c.workers(3, ms[0])
		ms[0].mustRun("web", 3)
		ms[0].ready(6)
		before, broken := ids(ms[0].tasks("web", every)), ws[0]
		broken.containers.SetDown(true)

		ms[0].createFrom(replicated("early", 6), template("app:1"))
		time.Sleep(30 * time.Second)
		if got := ms[0].conditions(broken); !slices.Equal(got, []modelv1.NodeConditionType{modelv1.NodeConditionType_NODE_CONDITION_TYPE_RUNTIME_UNAVAILABLE}) {
			t.Errorf("the node has the conditions %v, want RUNTIME_UNAVAILABLE only", got)
		}
		ms[0].runsElsewhere(broken, "later", 6, 5*time.Second)
		c.throughout(2*lease, "the node ready and its tasks unchanged", func() bool {
			return ms[0].state(broken) == ready && slices.Equal(ids(ms[0].tasks("web", every)), before)
		})
		c.until(30*time.Second, "all tasks on the other hosts", func() bool {
			tasks := slices.Concat(ms[0].tasks("web", isRunning), ms[0].tasks("early", isRunning))
			return len(tasks) == 9 && !slices.ContainsFunc(tasks, on(broken))
		})
		broken.containers.SetDown(false)
		c.until(30*time.Second, "no conditions", func() bool { return len(ms[0].conditions(broken)) == 0 })
	})
}

// TestNoTaskIsReplacedWhenTheLeaderAndTheWorkersRestartTogether simulates an upgrade of
// all packages at once. The workers are away for longer than a lease, and the leader that
// received their stop announcements is gone.
func TestNoTaskIsReplacedWhenTheLeaderAndTheWorkersRestartTogether(t *testing.T) {
	for _, apart := range []time.Duration{0, 50 * time.Microsecond, time.Millisecond} {
		t.Run(apart.String(), func(t *testing.T) {
			inBubble(t, func(t *testing.T, c *cluster) {
				ms := c.managers(3, nil)
				ws := c.workers(9, ms[0])
				ms[0].mustRun("web", 9)
				ms[0].ready(12)
				before := ids(ms[1].tasks("web", every))
				restart := append([]*host{ms[0]}, ws...)
				for _, h := range restart {
					time.Sleep(apart)
					h.stop()
				}
				for _, h := range restart {
					h.shutdown()
				}
				time.Sleep(2 * time.Second)
				ms[0].start()
				time.Sleep(23 * time.Second)
				for _, w := range ws {
					w.start()
				}
				c.until(lease, "every task reported as running", func() bool { return len(ms[1].tasks("web", isRunning)) == 9 })
				if after := ids(ms[1].tasks("web", every)); !slices.Equal(after, before) {
					t.Errorf("tasks %v after the restart, want %v", after, before)
				}
			})
		})
	}
}
