package task

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const lags = "echo lags; exit 1"

// newWithdrawingFixture is newCheckedFixture for a check that withdraws the task.
func newWithdrawingFixture(script string) (*fixture, func(script string)) {
	f, set := newCheckedFixture(script)
	f.spec.Template.Container.Health.Action = modelv1.HealthAction_HEALTH_ACTION_WITHDRAW
	return f, set
}

func TestAWithdrawnTaskKeepsRunningAndReturns(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f, set := newWithdrawingFixture(lags)
		go f.runner(taskstate.Running, nil).Run(t.Context())
		states, last := "accepted preparing ready starting", uint64(0)
		for _, step := range []struct{ script, state, reason string }{
			{lags, "starting", "unhealthy: lags"}, {"exit 0", "running", ""}, {lags, "running", "unhealthy: lags"}, {"exit 0", "running", ""},
		} {
			set(step.script)
			time.Sleep(time.Hour)
			states += " " + step.state // one report for each change
			got := f.want(t, states).GetReadiness()
			if got.GetReason() != step.reason || got.GetWithdrawn() != (step.reason != "") || got.GetSequence() <= last || len(f.host.Running()) != 1 {
				t.Fatalf("%+v: readiness %v after sequence %d, with the containers %v", step, got, last, f.host.Running())
			}
			last = got.GetSequence()
		}
	})
}

func TestTheNextAgentReportsTheReadinessOfTheContainer(t *testing.T) {
	t.Parallel()
	future := &modelv1.Readiness{Sequence: 1 << 60}
	for name, tt := range map[string]struct {
		script    string
		journaled *modelv1.Readiness
	}{
		"available, and the journal is lost": {"exit 0", nil},
		"withdrawn, and the journal is lost": {lags, nil},
		"the clock was set back":             {lags, future},
	} {
		synctest.Test(t, func(t *testing.T) {
			f, set := newWithdrawingFixture("exit 0")
			ctx, stop := context.WithCancel(t.Context())
			go f.runner(taskstate.Running, nil).Run(ctx)
			time.Sleep(time.Minute)
			set(tt.script)
			time.Sleep(time.Minute)
			stop()
			synctest.Wait()
			before, _ := f.last()

			go f.runner(taskstate.Running, &modelv1.TaskStatus{State: taskstate.Running, Readiness: tt.journaled}).Run(t.Context())
			synctest.Wait() // before the first check
			got, _ := f.last()
			isNewest := taskstate.Supersedes(got, before) && got.GetReadiness().GetSequence() > tt.journaled.GetSequence()
			if !isNewest || taskstate.IsWithdrawn(got) != (tt.script == lags) {
				t.Errorf("%s: got %v after %v, want the same readiness with a higher sequence", name, got, before)
			}
		})
	}
}
