package virtualtime

import (
	"slices"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/internal/id"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A sickCase has one manager, workers, and the service "app".
type sickCase struct {
	*sickHistory
	manager *host
	workers []*host
}

func withSickCase(t *testing.T, workers int, test func(*sickCase)) {
	t.Helper()
	inBubble(t, func(_ *testing.T, c *cluster) {
		h := &sickCase{sickHistory: &sickHistory{sickRules: newSickRules(c)}, manager: c.managers(1, nil)[0]}
		h.workers = c.workers(workers, h.manager)
		h.setScript(sickScript)
		test(h)
	})
}

func (sc *sickCase) setScript(script func(exec.Spec) exectest.Script) {
	for _, w := range sc.workers {
		w.containers.SetScript(script)
	}
}

// run creates a service, and returns the task of its first slot with its host.
func (sc *sickCase) run(spec *modelv1.ServiceSpec, tpl *modelv1.TaskTemplate) (id.ID, *host) {
	sc.pass(time.Second) // until each node has described itself
	sc.manager.createFrom(spec, tpl)
	sc.pass(20 * time.Second)
	t := sc.manager.tasks(spec.GetName(), func(v *taskView) bool { return v.GetTask().GetSlot() <= 1 })[0].GetTask()
	return id.Of(t.GetId()), sc.hostOf(id.Of(t.GetNode()))
}

// appHosts returns the host of each program of "app" that runs.
func (sc *sickCase) appHosts() (hosts []*host) {
	for task, w := range sc.programs() {
		if s := sc.state(); s.Service(s.Task(task).Service).GetSpec().GetName() == "app" {
			hosts = append(hosts, w)
		}
	}
	return hosts
}

func (sc *sickCase) want(ok bool, otherwise string) {
	if sc.c.t.Helper(); !ok {
		sc.c.t.Fatalf("%s\n%s", otherwise, sc.traceOf("app"))
	}
}

// unpinnedMount has driver options, so each node has its own copy of the volume.
func unpinnedMount(source string) *modelv1.Mount {
	options := map[string]string{"type": "none", "o": "bind", "device": "/srv"}
	return &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: source, Target: "/data", VolumeOptions: options}
}

func cacheMount() *modelv1.Mount {
	return &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "data", Target: "/data", VolumeOptions: map[string]string{"pin": "false"}}
}

func templateWith(m *modelv1.Mount) *modelv1.TaskTemplate {
	tpl := template("app:1")
	tpl.Container.Mounts = []*modelv1.Mount{m}
	return tpl
}

func templateWithData() *modelv1.TaskTemplate { return templateWith(unpinnedMount("data")) }

func TestATaskStaysWithItsDataIfTheRuntimeStarts15SecondsAfterABoot(t *testing.T) {
	withSickCase(t, 2, func(h *sickCase) {
		_, w := h.run(replicated("app", 1), templateWithData())
		h.damage(w)
		h.pass(15 * time.Second)
		h.cure(w)
		h.pass(time.Minute)
		h.want(slices.Equal(h.appHosts(), []*host{w}), "the task has left its data")
	})
}

func TestAnUpdateStaysWithItsDataIfTheRuntimeIsSlowOnce(t *testing.T) {
	withSickCase(t, 2, func(h *sickCase) {
		_, w := h.run(replicated("app", 1), templateWithData())
		h.setScript(func(exec.Spec) exectest.Script { return exectest.Script{PrepareDelay: 50 * time.Second} })
		h.setImage("app", "large")
		h.pass(8 * time.Second)
		h.hangIn(w, exectest.Reads)
		h.pass(28 * time.Second)
		h.cure(w)
		h.pass(3 * time.Minute)
		h.want(slices.Equal(h.appHosts(), []*host{w}), "the task has left its data")
	})
}

func TestARestartStaysWithItsDataIfTheDiskIsSlowOnce(t *testing.T) {
	withSickCase(t, 2, func(h *sickCase) {
		task, w := h.run(replicated("app", 1), templateWithData())
		h.pass(8 * time.Second)
		h.hangIn(w, exectest.Writes)
		w.containers.Exit(task, exec.Exit{Code: 1})
		h.pass(28 * time.Second)
		h.cure(w)
		h.pass(3 * time.Minute)
		h.want(slices.Equal(h.appHosts(), []*host{w}), "the task has left its data")
	})
}

func TestANodeWhoseRuntimeAnswersWithin30SecondsKeepsATaskThatPulls(t *testing.T) {
	withSickCase(t, 2, func(h *sickCase) {
		h.setScript(func(exec.Spec) exectest.Script { return exectest.Script{PrepareDelay: 2 * time.Minute} })
		task, w := h.run(replicated("app", 1), template("app:1"))
		h.pass(8 * time.Second)
		h.hangIn(w, exectest.Reads)
		h.pass(22 * time.Second)
		h.cure(w)
		h.pass(3 * time.Minute)
		h.want(h.programs()[task] == w, "the task was replaced")
	})
}

func TestATaskThatWasNotHealthyYetIsReplacedAfterABootWithoutTheRuntime(t *testing.T) {
	withSickCase(t, 2, func(h *sickCase) {
		spec, tpl := replicated("app", 1), template("app:1")
		spec.Exclusive = true
		tpl.Container.Health = &modelv1.HealthCheck{Test: []string{"CMD-SHELL", "exit 1"}, StartPeriod: int64(time.Hour)}
		_, w := h.run(spec, tpl)
		h.want(len(h.appHosts()) == 1, "the program has not started")
		h.damage(w)
		h.pass(10 * time.Minute)
		h.want(len(h.appHosts()) == 1, "no program runs after 10 minutes")
	})
}

func TestATaskWhoseStartTheJournalHasLostIsReplacedAfterABootWithoutTheRuntime(t *testing.T) {
	withSickCase(t, 2, func(h *sickCase) {
		h.setScript(func(exec.Spec) exectest.Script { return exectest.Script{StartDelay: 40 * time.Second} })
		_, w := h.run(replicated("app", 1), templateWith(cacheMount()))
		h.want(len(h.appHosts()) == 0, "the program has started before the disk hangs")
		h.hangIn(w, exectest.Journal)
		h.pass(40 * time.Second)
		h.want(len(w.containers.Running()) == 1, "the program has not started")
		h.damage(w)
		h.pass(3 * time.Minute)
		h.want(len(h.appHosts()) == 1, "no program runs after 3 minutes")
	})
}

func TestAnUpdateKeepsTheLastProgramWhileTheOtherHasEndedOnASickNode(t *testing.T) {
	withSickCase(t, 3, func(h *sickCase) {
		task, w := h.run(replicated("app", 2), template("app:1"))
		h.setScript(func(exec.Spec) exectest.Script { return exectest.Script{StartDelay: 5 * time.Second} })
		h.hangIn(w, exectest.Writes)
		w.containers.Exit(task, exec.Exit{Code: 1})
		h.pass(10 * time.Second)
		h.setImage("app", "good")
		for range 120 {
			h.pass(time.Second)
			h.want(len(h.appHosts()) > 0, "no program runs")
		}
	})
}

func TestOnlyAsManyStuckTasksOfAJobStopAsOtherNodesCanTake(t *testing.T) {
	withSickCase(t, 2, func(h *sickCase) {
		spec, tpl := replicated("app", 0), template("app:1")
		spec.Mode = &modelv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &modelv1.ReplicatedJob{Completions: 6, MaxConcurrent: 6}}
		tpl.Placement.MaxReplicasPerNode = 4
		_, w := h.run(spec, tpl)
		h.want(len(h.appHosts()) == 6, "the job has not started")
		h.hangIn(w, exectest.Reads)
		h.pass(3 * time.Minute)
		h.want(len(h.appHosts()) == 6, "tasks were stopped for which no node has room")
	})
}

func TestAnUnkillableContainerOnTheOtherNodeDelaysNoReplacement(t *testing.T) {
	withSickCase(t, 4, func(h *sickCase) {
		for _, idle := range h.c.hosts[3:] {
			h.manager.setAvailability(idle, drainedNode)
		}
		_, w := h.run(replicated("app", 1), template("app:1"))
		_, other := h.run(replicated("backup", 1), template("backup:1"))
		h.want(w != other, "both tasks are on one node")
		h.hangIn(other, exectest.Stops|exectest.Kills)
		h.manager.mustEdit("backup", func(q *controlv1.UpdateServiceRequest) { q.Spec.GetReplicated().Replicas = 0 })
		h.pass(2 * time.Minute)
		h.damage(w)
		h.pass(80 * time.Second)
		h.want(len(h.appHosts()) == 1, "no program runs")
	})
}

func TestScalingDownRemovesTheTaskOnTheSickNode(t *testing.T) {
	withSickCase(t, 2, func(h *sickCase) {
		_, w := h.run(replicated("app", 2), template("app:1"))
		h.hangIn(w, exectest.Writes)
		h.pass(40 * time.Second)
		h.manager.mustEdit("app", func(q *controlv1.UpdateServiceRequest) { q.Spec.GetReplicated().Replicas = 1 })
		h.pass(10 * time.Second)
		h.want(!slices.Contains(h.appHosts(), w), "the task on the sick node was kept")
	})
}
