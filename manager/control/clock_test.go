package control

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// wantLogTimeAhead checks the answers for "ctl info" and "ctl explain".
func (w *world) wantLogTimeAhead(want time.Duration) {
	w.Helper()
	c, err := w.GetCluster(w.Ctx(), &controlv1.GetClusterRequest{})
	if got := time.Duration(c.GetLogTimeAhead()); err != nil || got != want {
		w.Errorf("GetCluster: log time is %v ahead, error %v; want %v", got, err, want)
	}
	e, err := w.Explain(w.Ctx(), &controlv1.ExplainRequest{Ref: "self"})
	if got := time.Duration(e.GetLogTimeAhead()); err != nil || got != want {
		w.Errorf("Explain: log time is %v ahead, error %v; want %v", got, err, want)
	}
}

func TestAnswersShowThatLogTimeIsAheadAndKeepTheAgeOfTasks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		first := newWorld(t, 1).snapshot().Cluster().GetMeta().GetCreatedAt()
		time.Sleep(time.Until(time.Unix(0, first))) // the log of each world begins at this time
		w := newWorld(t, 1)
		w.OneWeb(nil)
		w.Settle(func(*store.Task) *modelv1.TaskStatus {
			return &modelv1.TaskStatus{State: taskstate.Running, AgentAt: time.Now().UnixNano()}
		})
		w.Pass(time.Minute)
		w.wantLogTimeAhead(0)

		w.Raft.Advance(24 * time.Hour)
		w.Node(2, worker) // an entry with the wrong time
		w.wantLogTimeAhead(24 * time.Hour)
		resp, err := w.ListTasks(w.Ctx(), &controlv1.ListTasksRequest{})
		if err != nil || len(resp.GetTasks()) != 1 {
			t.Fatalf("tasks: %v, error %v; want one", resp, err)
		}
		if age := time.Duration(resp.GetNow() - resp.GetTasks()[0].GetStateSince()); age != time.Minute {
			t.Errorf("the task has been running for %v, want a minute", age)
		}

		time.Sleep(10 * 24 * time.Hour)
		w.wantLogTimeAhead(0)
	})
}

func TestTheClockOfAnAgentCountsOnlyForStatesFromBeforeAJump(t *testing.T) {
	t.Parallel()
	const clock, ahead = 1000, 500
	for _, tt := range []struct {
		name                     string
		at, agentAt, ahead, want int64
	}{
		{"before the jump", 900, 900, ahead, 1400},
		{"after the jump", 1450, 940, ahead, 0},
		{"the agent sent no time", 100, 0, ahead, 0},
		{"the agent's clock is ahead", 900, 1100, ahead, 0},
		{"no jump", 900, 950, 0, 0},
	} {
		if got := stateSince(&modelv1.TaskStatus{At: tt.at, AgentAt: tt.agentAt}, clock+tt.ahead, tt.ahead); got != tt.want {
			t.Errorf("%s: since %d, want %d", tt.name, got, tt.want)
		}
	}
}
