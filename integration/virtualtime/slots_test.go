package virtualtime

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// crash ends a container of the host with an error.
func (h *host) crash() { h.containers.Exit(h.containers.Running()[0], exec.Exit{Code: 1}) }

func withPinnedVolume(source string) *modelv1.TaskTemplate {
	tpl := template("postgres:17")
	tpl.Container.Mounts = []*modelv1.Mount{{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: source, Target: "/data", VolumeOptions: map[string]string{"pin": "true"}}}
	return tpl
}

// TestARejectedTaskReachesTheNodeThatCanRunIt gives that node the most tasks, so that it is the last choice.
func TestARejectedTaskReachesTheNodeThatCanRunIt(t *testing.T) {
	for name, attempts := range map[string]uint64{"with two restarts": 2, "without a limit": 0} {
		t.Run(name, func(t *testing.T) {
			inJudgedSwarm(t, 3, func(_ *testing.T, s judgedSwarm) {
				s.m.mustChangeNode(s.ws[0], &controlv1.UpdateNodeRequest{LabelsAdd: ssdLabel})
				other := template("other:1")
				other.Placement.Constraints = []string{onSSD}
				s.m.createFrom(replicated("other", 2), other)
				s.c.until(time.Minute, "the other tasks running", func() bool { return s.c.runningContainers() == 2 })
				for _, w := range s.ws[1:] {
					w.containers.SetScript(func(exec.Spec) exectest.Script { return rejecting })
				}
				spec := replicated("web", 1)
				spec.Restart = &modelv1.RestartPolicy{MaxAttempts: attempts, Delay: int64(time.Second)}
				s.m.createFrom(spec, template("app:1"))
				s.awaitServing(1, 1)
			})
		})
	}
}

func TestRebootsUseNoRestartAttempts(t *testing.T) {
	inJudgedSwarm(t, 1, func(_ *testing.T, s judgedSwarm) {
		w, spec := s.ws[0], replicated("web", 1)
		spec.Restart = &modelv1.RestartPolicy{MaxAttempts: 2, Delay: int64(time.Second)}
		s.m.createFrom(spec, template("app:1"))
		for _, fault := range []func(){w.reboot, w.reboot, w.reboot, w.crash} {
			s.awaitServing(1, 1)
			fault()
			s.c.until(time.Minute, "the next container", func() bool { return len(w.containers.Running()) == 1 })
			time.Sleep(time.Second)
		}
	})
}

func TestAScaleDownLeavesAnEvenSpread(t *testing.T) {
	inJudgedSwarm(t, 2, func(t *testing.T, s judgedSwarm) {
		s.m.setAvailability(s.ws[1], pausedNode)
		s.m.mustRun("web", 2)
		s.m.setAvailability(s.ws[1], activeNode)
		s.m.mustEdit("web", scaleTo(4))
		s.awaitServing(4, 1)
		s.m.mustEdit("web", scaleTo(2))
		s.c.until(time.Minute, "two containers", func() bool { return s.c.runningContainers() == 2 })
		if got := len(s.ws[0].containers.Running()); got != 1 {
			t.Errorf("%s runs %d of the 2 containers, want 1", s.ws[0].name, got)
		}
	})
}

// TestAScaleDownRemovesTheHighestSlotsIfEachHasAVolume scales down while the first slot waits for its restart.
func TestAScaleDownRemovesTheHighestSlotsIfEachHasAVolume(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		ws := c.workers(3, m)
		for i, w := range ws {
			if _, err := m.control().CreateVolume(t.Context(), &controlv1.CreateVolumeRequest{
				RequestId: requestID(), Name: fmt.Sprint("db-", i+1), Node: w.id.String(), Options: map[string]string{"pin": "true"},
			}); err != nil {
				t.Fatal(err)
			}
		}
		m.createFrom(replicated("db", 3), withPinnedVolume("db-{{.Task.Slot}}"))
		c.until(time.Minute, "three tasks running", func() bool { return len(m.tasks("db", isRunning)) == 3 })
		ws[0].crash()
		c.until(time.Minute, "the crash reported", func() bool { return len(m.tasks("db", isRunning)) == 2 })
		m.mustEdit("db", scaleTo(2))
		c.until(time.Minute, "containers with the volumes db-1 and db-2, and no other", func() bool {
			return len(ws[0].containers.Running()) == 1 && len(ws[1].containers.Running()) == 1 && len(ws[2].containers.Running()) == 0
		})
	})
}

func TestATaskWithAPinnedVolumeKeepsItsRoomWhileItRestarts(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		w := c.workers(1, m)[0]
		m.createPinnedVolume(w)
		db, web := withPinnedVolume("db"), template("app:1")
		db.Reservations, web.Reservations = memory(8), memory(8)
		m.createFrom(replicated("db", 1), db)
		c.until(time.Minute, "the database running", func() bool { return len(m.tasks("db", isRunning)) == 1 })
		m.createFrom(replicated("web", 1), web)
		c.until(time.Minute, "a task that waits for memory", func() bool { return len(m.tasks("web", every)) == 1 })
		w.crash()
		c.until(time.Minute, "the crash reported", func() bool { return len(m.tasks("db", isRunning)) == 0 })
		c.until(time.Minute, "the database running again", func() bool { return len(m.tasks("db", isRunning)) == 1 })
	})
}

func TestAScheduledJobThatFailsRunsAgainAfterItsCorrection(t *testing.T) {
	inBubble(t, func(t *testing.T, c *cluster) {
		m := c.managers(1, nil)[0]
		c.workers(1, m)
		tpl := template("backup:1")
		tpl.Container.Command = []string{"exit", "3"}
		m.createFrom(&modelv1.ServiceSpec{
			Name: "night", Mode: &modelv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &modelv1.ReplicatedJob{Completions: 1}}, Schedule: &modelv1.Schedule{Cron: "* * * * *"},
		}, tpl)
		has := func(state modelv1.TaskState) func() bool {
			return func() bool {
				return slices.ContainsFunc(m.tasks("night", every), func(v *taskView) bool { return v.GetTask().GetStatus().GetState() == state })
			}
		}
		c.until(2*time.Minute, "a task that has failed", has(modelv1.TaskState_TASK_STATE_FAILED))
		m.mustEdit("night", func(q *controlv1.UpdateServiceRequest) { q.Template.Container.Command = []string{"exit", "0"} })
		c.until(70*time.Second, "a task that has completed", has(modelv1.TaskState_TASK_STATE_COMPLETE))
	})
}
