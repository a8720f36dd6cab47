package explain_test

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/swarmtest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTheErrorOfATaskIsShownBesideItsReason(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 2)
	const exitOne = "task: non-zero exit (1)"
	service := w.Create(swarmtest.Web())
	failed, next := swarmtest.Num(91), swarmtest.Num(92)
	w.Task(91, service, 1, 2, taskstate.Starting)
	w.Do(&logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{
		Task: failed.Bytes(), Node: swarmtest.Num(2).Bytes(), Status: &modelv1.TaskStatus{State: taskstate.Failed, Error: exitOne},
	}}}, &logv1.Operation{Op: &logv1.Operation_Decide{Decide: &logv1.Decide{Task: failed.Bytes(), Desired: taskstate.Shutdown, Reason: new("the move to this node has failed")}}})
	w.Task(92, service, 1, 1, taskstate.Running)
	for ref, want := range map[string]string{
		failed.String(): "the move to this node has failed; its error: " + exitOne,
		next.String():   "on dev02: the move to this node has failed; " + exitOne,
	} {
		resp, err := w.Explain(w.Ctx(), &controlv1.ExplainRequest{Ref: ref})
		if err != nil || !strings.Contains(resp.String(), want) {
			t.Errorf("explain %s: got %v, %v; want %q", ref, resp, err, want)
		}
	}
}
