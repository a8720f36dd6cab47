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

// A judgedSwarm has one manager, workers whose containers follow imageScript, and a judge. Its service is "web".
type judgedSwarm struct {
	*judge
	m  *host
	ws []*host
}

func inJudgedSwarm(t *testing.T, workers int, test func(t *testing.T, s judgedSwarm)) {
	t.Helper()
	withJudge(t, func(t *testing.T, c *cluster, j *judge) {
		m := c.managers(1, nil)[0]
		s := judgedSwarm{judge: j, m: m, ws: c.workers(workers, m)}
		for _, w := range s.ws {
			w.containers.SetScript(func(spec exec.Spec) exectest.Script { return imageScript(spec.Template) })
		}
		defer func() {
			if t.Failed() {
				j.logTrace("web")
			}
		}()
		test(t, s)
	})
}

// withPolicy gives spec an update policy with a parallelism of 1.
func withPolicy(spec *modelv1.ServiceSpec, order modelv1.UpdateOrder, action modelv1.FailureAction) *modelv1.ServiceSpec {
	spec.Update = &modelv1.UpdateConfig{Parallelism: 1, Monitor: int64(5 * time.Second), Order: order, FailureAction: action}
	return spec
}

func (s judgedSwarm) web() *modelv1.Service { return s.state().ServiceByName("web") }

// serving returns the number of tasks that serve with a revision.
func (s judgedSwarm) serving(revision uint64) int {
	return len(s.m.tasks("web", func(v *taskView) bool { return isRunning(v) && v.GetTask().GetRevision() == revision }))
}

func (s judgedSwarm) awaitServing(n int, revision uint64) {
	s.c.t.Helper()
	s.c.until(time.Minute, "the tasks serving", func() bool { return s.serving(revision) == n })
}

func (s judgedSwarm) awaitUpdate(state modelv1.UpdateState) {
	s.c.t.Helper()
	s.c.until(2*time.Minute, state.String(), func() bool { return s.web().GetUpdate().GetState() == state })
}

func (s judgedSwarm) checkExplains(text string) {
	s.c.t.Helper()
	if findings := s.m.explain("web"); !slices.ContainsFunc(findings, func(f *controlv1.Finding) bool { return mentions(f, text) }) {
		s.c.t.Errorf("explain says %v, want %q in it", findings, text)
	}
}

func TestAnUpdateWhoseSuccessorCannotRunKeepsTheOnlyTask(t *testing.T) {
	for name, tt := range map[string]struct {
		change func(*controlv1.UpdateServiceRequest)
		reason string
	}{
		"missing image":         {toImage("app:missing"), "no such image"},
		"impossible constraint": {func(q *controlv1.UpdateServiceRequest) { q.Template.Placement.Constraints = []string{onNoNode} }, "node.labels.disk"},
	} {
		t.Run(name, func(t *testing.T) {
			inJudgedSwarm(t, 2, func(_ *testing.T, s judgedSwarm) {
				s.m.mustRun("web", 1)
				w := busyWorker(s.ws)
				old := w.containers.Running()
				s.m.mustEdit("web", tt.change)
				s.c.throughout(time.Minute, "the old container running", func() bool { return slices.Equal(w.containers.Running(), old) })
				s.checkExplains(tt.reason)
			})
		})
	}
}

func TestTheOldTaskServesDuringASlowPull(t *testing.T) {
	inJudgedSwarm(t, 2, func(_ *testing.T, s judgedSwarm) {
		s.m.mustRun("web", 1)
		s.m.mustEdit("web", toImage("app:slow"))
		s.c.throughout(slowPull-time.Second, "the old task serving", func() bool { return s.serving(1) == 1 })
		s.c.until(3*time.Second, "the new task serving", func() bool { return s.serving(2) == 1 })
	})
}

func TestAGlobalUpdateKeepsTheTaskOfAFullNodeAndNamesIt(t *testing.T) {
	inJudgedSwarm(t, 3, func(t *testing.T, s judgedSwarm) {
		filler := template("filler:1")
		filler.Reservations = memory(7)
		s.m.createFrom(replicated("filler", 1), filler)
		s.c.until(time.Minute, "a full node", func() bool { return s.c.runningContainers() == 1 })
		full := busyWorker(s.ws)
		s.m.createFrom(globalService("web"), template("app:1"))
		s.awaitServing(3, 1)
		s.m.mustEdit("web", func(q *controlv1.UpdateServiceRequest) { q.Template.Reservations = memory(2) })
		time.Sleep(time.Minute)
		if old, updated := s.serving(1), s.serving(2); old != 1 || updated != 2 {
			t.Errorf("%d old and %d new tasks serve, want 1 and 2", old, updated)
		}
		s.checkExplains(full.name)
		s.m.mustEdit("filler", scaleTo(0))
		s.awaitServing(3, 2)
	})
}

func TestTasksLeaveANodeInTheOrderAndAtThePaceOfTheirService(t *testing.T) {
	for name, tt := range map[string]struct {
		order           modelv1.UpdateOrder
		replicas, least int
		change          *controlv1.UpdateNodeRequest
	}{
		"drain, start-first":         {startFirst, 1, 1, &controlv1.UpdateNodeRequest{Availability: drainedNode.Enum()}},
		"drain, stop-first":          {stopFirst, 2, 1, &controlv1.UpdateNodeRequest{Availability: drainedNode.Enum()}},
		"removed label, start-first": {startFirst, 3, 3, &controlv1.UpdateNodeRequest{LabelsRm: []string{"disk"}}},
		"removed label, stop-first":  {stopFirst, 3, 2, &controlv1.UpdateNodeRequest{LabelsRm: []string{"disk"}}},
	} {
		t.Run(name, func(t *testing.T) {
			inJudgedSwarm(t, 2, func(t *testing.T, s judgedSwarm) {
				tpl := template("app:1")
				tpl.Placement.Constraints = []string{onSSD}
				s.m.mustChangeNode(s.ws[0], &controlv1.UpdateNodeRequest{LabelsAdd: ssdLabel})
				s.m.createFrom(withPolicy(replicated("web", uint64(tt.replicas)), tt.order, pauses), tpl) //nolint:gosec // not negative
				s.awaitServing(tt.replicas, 1)
				s.m.mustChangeNode(s.ws[1], &controlv1.UpdateNodeRequest{LabelsAdd: ssdLabel})
				s.m.mustChangeNode(s.ws[0], tt.change)
				least := tt.replicas
				s.c.until(time.Minute, "all containers on the other node", func() bool {
					least = min(least, s.serving(1))
					return len(s.ws[0].containers.Running()) == 0 && len(s.ws[1].containers.Running()) == tt.replicas
				})
				if least != tt.least {
					t.Errorf("at one time %d tasks served, want %d", least, tt.least)
				}
			})
		})
	}
}

func TestAPausedUpdateKeepsTheWorkingVersionThroughADrain(t *testing.T) {
	inJudgedSwarm(t, 2, func(_ *testing.T, s judgedSwarm) {
		s.m.createFrom(withPolicy(replicated("web", 1), startFirst, pauses), template("app:1"))
		s.awaitServing(1, 1)
		s.m.mustEdit("web", toImage("app:missing"))
		s.awaitUpdate(modelv1.UpdateState_UPDATE_STATE_PAUSED)
		w := busyWorker(s.ws)
		s.m.setAvailability(w, drainedNode)
		s.c.until(time.Minute, "the working version on the other node", func() bool { return len(w.containers.Running()) == 0 && s.serving(1) == 1 })
	})
}

func TestAPausedGlobalUpdateKeepsTheWorkingVersionOnANodeThatWasDown(t *testing.T) {
	inJudgedSwarm(t, 1, func(_ *testing.T, s judgedSwarm) {
		s.m.createFrom(withPolicy(globalService("web"), startFirst, pauses), template("app:1"))
		s.awaitServing(1, 1)
		s.m.mustEdit("web", toImage("app:missing"))
		s.awaitUpdate(modelv1.UpdateState_UPDATE_STATE_PAUSED)
		s.c.net.isolate(s.ws[0].addr, true)
		s.c.until(time.Minute, "the node down", func() bool { return s.m.state(s.ws[0]) == down })
		time.Sleep(lease)
		s.c.net.isolate(s.ws[0].addr, false)
		s.awaitServing(1, 1)
	})
}

func TestADrainBringsBackNoRevisionThatWasRolledBack(t *testing.T) {
	inJudgedSwarm(t, 3, func(_ *testing.T, s judgedSwarm) {
		spec := withPolicy(replicated("web", 3), startFirst, rollsBack)
		spec.Update.Parallelism = 0
		s.m.createFrom(spec, template("app:1"))
		s.awaitServing(3, 1)
		s.m.mustEdit("web", toImage("app:exits"))
		s.awaitUpdate(modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED)
		s.m.mustEdit("web", func(q *controlv1.UpdateServiceRequest) {
			q.Template.Container.Image = "app:missing"
			withPolicy(q.GetSpec(), startFirst, pauses)
		})
		s.awaitUpdate(modelv1.UpdateState_UPDATE_STATE_PAUSED)
		for _, w := range s.ws {
			s.m.setAvailability(w, drainedNode)
			s.c.until(time.Minute, "the working version on the other nodes", func() bool { return len(w.containers.Running()) == 0 && s.serving(1) == 3 })
			s.m.setAvailability(w, activeNode)
		}
	})
}

func TestAGlobalUpdateRollsBackAlthoughItsNodesWereSilentAtItsStart(t *testing.T) {
	inJudgedSwarm(t, 2, func(t *testing.T, s judgedSwarm) {
		s.m.createFrom(withPolicy(globalService("web"), stopFirst, rollsBack), template("app:1"))
		s.awaitServing(2, 1)
		for _, w := range s.ws {
			w.shutdown()
		}
		s.c.until(lease, "both nodes unknown", func() bool { return s.m.state(s.ws[0]) == unknown && s.m.state(s.ws[1]) == unknown })
		s.m.mustEdit("web", toImage("app:missing"))
		time.Sleep(lease)
		for _, w := range s.ws {
			w.start()
		}
		s.awaitUpdate(modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED)
		if got := s.c.runningContainers(); got != 2 {
			t.Errorf("%d containers run, want 2", got)
		}
	})
}

// TestAContinuedUpdateMonitorsTheSlotThatFailed continues an update while the task that crashes happens to run.
func TestAContinuedUpdateMonitorsTheSlotThatFailed(t *testing.T) {
	for name, replicas := range map[string]int{"one replica": 1, "three replicas": 3} {
		t.Run(name, func(t *testing.T) {
			inJudgedSwarm(t, 1, func(t *testing.T, s judgedSwarm) {
				s.m.mustRun("web", uint64(replicas)) //nolint:gosec // not negative
				s.m.mustEdit("web", toImage("app:crashes"))
				for range 2 {
					s.awaitUpdate(modelv1.UpdateState_UPDATE_STATE_PAUSED)
					s.awaitServing(1, 2)
					s.m.mustEdit("web", func(*controlv1.UpdateServiceRequest) {})
				}
				s.awaitUpdate(modelv1.UpdateState_UPDATE_STATE_PAUSED)
				if got := s.serving(1); got != replicas-1 {
					t.Errorf("%d tasks of the working version serve, want %d", got, replicas-1)
				}
			})
		})
	}
}

func TestAFailoverDoesNotWaitForAPullOfFourSeconds(t *testing.T) {
	for name, exclusive := range map[string]bool{"ordinary": false, "exclusive": true} {
		t.Run(name, func(t *testing.T) {
			inJudgedSwarm(t, 2, func(_ *testing.T, s judgedSwarm) {
				spec := replicated("web", 1)
				spec.Exclusive = exclusive
				s.m.createFrom(spec, template("app:1"))
				s.awaitServing(1, 1)
				lost := busyWorker(s.ws)
				for _, w := range s.ws {
					w.containers.SetScript(func(exec.Spec) exectest.Script { return exectest.Script{PrepareDelay: 4 * time.Second} })
				}
				lost.cutPower()
				old := s.m.tasks("web", isRunning)[0].GetTask()
				s.c.until(time.Minute, "the slot free", func() bool {
					t := s.state().Task(id.Of(old.GetId()))
					return nodeState(s.state(), t.Node) == down && !s.state().MayRun(t)
				})
				s.c.until(time.Second, "the replacement running", func() bool {
					return slices.ContainsFunc(s.ws, func(w *host) bool { return w != lost && len(w.containers.Running()) == 1 })
				})
			})
		})
	}
}

func TestATaskThatReturnsServesDuringThePullOfItsReplacement(t *testing.T) {
	inJudgedSwarm(t, 2, func(_ *testing.T, s judgedSwarm) {
		s.m.createFrom(replicated("web", 1), template("app:slow"))
		s.awaitServing(1, 1)
		w := busyWorker(s.ws)
		old := w.containers.Running()
		s.c.net.isolate(w.addr, true)
		s.c.throughout(12*time.Second, "the old container running", func() bool { return slices.Equal(w.containers.Running(), old) })
		s.checkExplains(w.name + ", which is down")
		s.c.net.isolate(w.addr, false)
		s.c.throughout(10*time.Second, "the old container running", func() bool { return slices.Equal(w.containers.Running(), old) })
		s.c.until(10*time.Second, "only the replacement running", func() bool { return len(w.containers.Running()) == 0 && s.c.runningContainers() == 1 })
	})
}
