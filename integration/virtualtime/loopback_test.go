package virtualtime

import (
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	loopbackImage = "app:loopback"
	atAddress     = modelv1.ProbeAnswer_PROBE_ANSWER_ADDRESS
	onLoopback    = modelv1.ProbeAnswer_PROBE_ANSWER_LOOPBACK
)

// A probedSwarm has the service "web" with a TCP probe. Its containers listen on all addresses, except those of loopbackImage.
type probedSwarm struct {
	judgedSwarm
	// opened makes the containers of loopbackImage listen on all addresses too.
	opened *atomic.Bool
}

func inProbedSwarm(t *testing.T, spec *modelv1.ServiceSpec, image string, test func(t *testing.T, s probedSwarm)) {
	t.Helper()
	accept := func(uint16) (net.Conn, error) {
		conn, _ := net.Pipe()
		return conn, nil
	}
	inJudgedSwarm(t, 2, func(t *testing.T, judged judgedSwarm) {
		s := probedSwarm{judged, new(atomic.Bool)}
		for _, w := range s.ws {
			w.containers.SetScript(func(spec exec.Spec) exectest.Script {
				if strings.HasSuffix(spec.Template.GetContainer().GetImage(), loopbackImage) && !s.opened.Load() {
					return exectest.Script{Dial: accept}
				}
				return exectest.Script{Dial: accept, DialAddress: accept}
			})
		}
		tpl := template(image)
		tpl.Container.Health = &modelv1.HealthCheck{
			Probe: &modelv1.HealthProbe{Port: 80}, Interval: int64(3 * time.Second), StartInterval: int64(time.Second),
		}
		s.m.createFrom(spec, tpl)
		s.awaitServing(2, 1)
		test(t, s)
	})
}

// answering returns the number of running tasks with an answer.
func (s probedSwarm) answering(a modelv1.ProbeAnswer) int {
	return len(s.m.tasks("web", func(v *taskView) bool { return isRunning(v) && v.GetTask().GetStatus().GetProbeAnswer() == a }))
}

func (s probedSwarm) checkNoTaskRunsOnLoopback() {
	s.c.t.Helper()
	s.c.throughout(time.Minute, "no running task on loopback", func() bool { return s.answering(onLoopback) == 0 })
}

func toLoopback(change func(*modelv1.HealthProbe)) func(*controlv1.UpdateServiceRequest) {
	return func(q *controlv1.UpdateServiceRequest) {
		q.Template.Container.Image = loopbackImage
		change(q.Template.Container.Health.Probe)
	}
}

func allowLoopback(p *modelv1.HealthProbe) { p.AllowLoopback = true }

func TestAnUpdateToLoopbackFailsAndTheOldTasksKeepServing(t *testing.T) {
	const startFirst, rollBack = modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST, modelv1.FailureAction_FAILURE_ACTION_ROLLBACK
	for name, tt := range map[string]struct {
		spec     *modelv1.ServiceSpec
		canaries uint64
	}{
		"replicated": {spec: replicated("web", 2)},
		"global":     {spec: globalService("web")},
		"canary":     {spec: replicated("web", 2), canaries: 1},
	} {
		t.Run(name, func(t *testing.T) {
			inProbedSwarm(t, withPolicy(tt.spec, startFirst, rollBack), "app:1", func(t *testing.T, s probedSwarm) {
				s.m.mustEdit("web", func(q *controlv1.UpdateServiceRequest) {
					q.Template.Container.Image, q.Canaries = loopbackImage, tt.canaries
				})
				s.c.throughout(time.Minute, "the old tasks serving", func() bool { return s.serving(1) == 2 && s.serving(2) == 0 })
				s.awaitUpdate(modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED)
				s.checkExplains("--health-allow-loopback")
			})
		})
	}
}

// TestAnUpdateToLoopbackKeepsFailingUntilItIsAllowed also restarts the agents, and overtakes the update after all tasks that
// were reachable are deleted.
func TestAnUpdateToLoopbackKeepsFailingUntilItIsAllowed(t *testing.T) {
	spec := withPolicy(replicated("web", 2), modelv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST, modelv1.FailureAction_FAILURE_ACTION_PAUSE)
	spec.Update.Parallelism = 0
	inProbedSwarm(t, spec, "app:1", func(t *testing.T, s probedSwarm) {
		s.m.mustEdit("web", toImage(loopbackImage))
		s.c.until(time.Minute, "two starting tasks that answer on loopback", func() bool {
			return len(s.m.tasks("web", func(v *taskView) bool {
				return v.GetTask().GetStatus().GetState() == taskstate.Starting && v.GetTask().GetStatus().GetProbeAnswer() == onLoopback
			})) == 2
		})
		s.checkExplains("port 80 answers only on loopback, but clients could reach it before")
		for _, w := range s.ws {
			w.kill()
			w.start()
		}
		s.checkNoTaskRunsOnLoopback()
		s.awaitUpdate(modelv1.UpdateState_UPDATE_STATE_PAUSED)

		s.m.mustEdit("web", scaleTo(0))
		s.c.until(time.Minute, "the deletion of all tasks", func() bool { return len(s.m.tasks("web", every)) == 0 })
		s.m.mustEdit("web", func(q *controlv1.UpdateServiceRequest) { scaleTo(2)(q); q.Template.Force++ })
		s.checkNoTaskRunsOnLoopback()
		s.awaitUpdate(modelv1.UpdateState_UPDATE_STATE_PAUSED)

		s.m.mustEdit("web", toLoopback(allowLoopback))
		s.awaitUpdate(modelv1.UpdateState_UPDATE_STATE_COMPLETED)
	})
}

func TestAnUpdateToLoopbackPassesIfThePortWasNotKnownToBeReachable(t *testing.T) {
	for name, tt := range map[string]struct {
		image  string
		change func(*modelv1.HealthProbe)
	}{
		"another port":    {"app:1", func(p *modelv1.HealthProbe) { p.Port = 81 }},
		"loopback before": {loopbackImage, func(*modelv1.HealthProbe) {}},
	} {
		t.Run(name, func(t *testing.T) {
			inProbedSwarm(t, replicated("web", 2), tt.image, func(t *testing.T, s probedSwarm) {
				s.m.mustEdit("web", func(q *controlv1.UpdateServiceRequest) { toLoopback(tt.change)(q); q.Template.Force++ })
				s.awaitUpdate(modelv1.UpdateState_UPDATE_STATE_COMPLETED)
				if got := s.answering(onLoopback); got != 2 {
					t.Errorf("%d tasks answer on loopback, want 2", got)
				}
			})
		})
	}
}

// TestARollbackToLoopbackPasses returns to a revision whose update had to keep the port reachable, and did so.
func TestARollbackToLoopbackPasses(t *testing.T) {
	inProbedSwarm(t, replicated("web", 2), "app:1", func(t *testing.T, s probedSwarm) {
		s.opened.Store(true)
		for _, image := range []string{loopbackImage, "app:3"} {
			s.m.mustEdit("web", toImage(image))
			s.awaitUpdate(modelv1.UpdateState_UPDATE_STATE_COMPLETED)
		}
		s.opened.Store(false)
		s.m.mustEdit("web", func(q *controlv1.UpdateServiceRequest) { q.Rollback = true })
		s.awaitUpdate(modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED)
		if got := s.answering(onLoopback); got != 2 {
			t.Errorf("%d tasks answer on loopback, want 2", got)
		}
	})
}

func TestASecondRollbackDoesNotInstallARefusedUpdate(t *testing.T) {
	spec := withPolicy(replicated("web", 2), modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST, modelv1.FailureAction_FAILURE_ACTION_PAUSE)
	inProbedSwarm(t, spec, "app:1", func(t *testing.T, s probedSwarm) {
		rollBack := func(q *controlv1.UpdateServiceRequest) { q.Rollback = true }
		s.m.mustEdit("web", toImage(loopbackImage))
		s.awaitUpdate(modelv1.UpdateState_UPDATE_STATE_PAUSED)
		s.m.mustEdit("web", rollBack)
		s.awaitUpdate(modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED)
		s.m.mustEdit("web", rollBack)
		s.checkNoTaskRunsOnLoopback()
		s.awaitUpdate(modelv1.UpdateState_UPDATE_STATE_ROLLBACK_PAUSED)
	})
}

func TestARunningTaskReportsThatItHasBecomeReachable(t *testing.T) {
	inProbedSwarm(t, replicated("web", 2), loopbackImage, func(t *testing.T, s probedSwarm) {
		times := func() (all []string) {
			for _, v := range s.m.tasks("web", every) {
				all = append(all, time.Unix(0, v.GetTask().GetRanAt()).String(), time.Unix(0, v.GetTask().GetStatus().GetAt()).String())
			}
			return all
		}
		if got := s.answering(onLoopback); got != 2 {
			t.Fatalf("%d tasks answer on loopback, want 2", got)
		}
		before := strings.Join(times(), ", ")
		s.opened.Store(true)
		s.c.until(time.Minute, "both tasks answering at their addresses", func() bool { return s.answering(atAddress) == 2 })
		if got := strings.Join(times(), ", "); got != before {
			t.Errorf("the tasks have the times %s, want still %s", got, before)
		}
	})
}
