package virtualtime

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/stats"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// TestWithdrawnTasksKeepRunningAndCountNowhere withdraws all tasks, restarts every daemon, and then lets an update wait for a
// member that catches up too slowly.
func TestWithdrawnTasksKeepRunningAndCountNowhere(t *testing.T) {
	inJudgedSwarm(t, 2, func(t *testing.T, s judgedSwarm) {
		var lagging atomic.Value // the image whose containers fail their check
		lagging.Store("none")
		for _, w := range s.ws {
			w.containers.SetScript(func(spec exec.Spec) exectest.Script {
				return exectest.Script{Process: func(exec.ProcessSpec) string {
					if strings.HasSuffix(spec.Template.GetContainer().GetImage(), lagging.Load().(string)) {
						return "echo lags; exit 1"
					}
					return "exit 0"
				}}
			})
		}
		tpl := template("app:1")
		tpl.Container.Health = &modelv1.HealthCheck{
			Test: []string{"CMD", "check"}, Interval: int64(3 * time.Second), StartPeriod: int64(time.Minute), Action: modelv1.HealthAction_HEALTH_ACTION_WITHDRAW,
		}
		s.m.createFrom(withPolicy(replicated("web", 2), modelv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST, modelv1.FailureAction_FAILURE_ACTION_PAUSE), tpl)
		available := func(n int) func() bool {
			return func() bool { return s.state().ServiceCount(id.ID(s.web().GetId())).Running == n }
		}
		s.c.until(time.Minute, "two available tasks", available(2))
		first := ids(s.m.tasks("web", every))

		lagging.Store("app:1")
		s.c.until(time.Minute, "no available task", available(0))
		s.checkExplains("it is withdrawn and gets no connections: unhealthy: lags")
		if got := stats.CountObjects(s.state(), time.Time{}); got.DownServices["web"] != 1 || got.WithdrawnTasks["web"] != 2 {
			t.Errorf("down services %v and withdrawn tasks %v, want web with both tasks", got.DownServices, got.WithdrawnTasks)
		}
		for _, w := range s.ws {
			w.kill()
			w.start()
		}
		s.c.throughout(2*time.Minute, "no available task", available(0))

		s.m.kill()
		lagging.Store("none")
		time.Sleep(time.Minute)
		s.m.start()
		s.m.ready(3)
		s.c.until(time.Minute, "the return of both tasks", available(2))
		if got := ids(s.m.tasks("web", every)); !slices.Equal(got, first) {
			t.Errorf("tasks %v, want still %v", got, first)
		}

		lagging.Store("app:2")
		s.m.mustEdit("web", toImage("app:2"))
		s.c.until(time.Minute, "the stop of one task", available(1))
		s.c.throughout(50*time.Second, "the update waiting", func() bool {
			return available(1)() && s.web().GetUpdate().GetState() == modelv1.UpdateState_UPDATE_STATE_UPDATING
		})
		s.awaitUpdate(modelv1.UpdateState_UPDATE_STATE_PAUSED)
		s.checkExplains("was withdrawn")
		slow := ids(s.m.tasks("web", func(v *taskView) bool { return taskstate.IsWithdrawn(v.GetTask().GetStatus()) }))

		lagging.Store("none")
		s.c.until(time.Minute, "the slow task", available(2))
		s.m.mustEdit("web", func(*controlv1.UpdateServiceRequest) {})
		s.awaitUpdate(modelv1.UpdateState_UPDATE_STATE_COMPLETED)
		if running := ids(s.m.tasks("web", isRunning)); len(slow) != 1 || !slices.Contains(running, slow[0]) {
			t.Errorf("running tasks %v, want the slow one %v among them", running, slow)
		}
	})
}
