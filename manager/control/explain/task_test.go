package explain_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/store"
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

func TestALoopIsTheCauseAtEachStepOfTheNextTask(t *testing.T) {
	t.Parallel()
	for want, end := range map[string]*modelv1.TaskStatus{
		"web.1: task: non-zero exit (3), again and again\n":                         {State: taskstate.Failed, Error: "task: non-zero exit (3)"},
		"web.1: its program has ended, and the service starts it again and again\n": {State: taskstate.Complete},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 1)
			w.OneWeb(nil)
			for round := range 4 {
				for _, status := range []*modelv1.TaskStatus{{State: taskstate.Assigned}, {State: taskstate.Preparing}, {State: taskstate.Starting}, end} {
					w.Settle(func(*store.Task) *modelv1.TaskStatus { return status })
					if got := w.FormatAnswer("web"); round > 1 && (!strings.HasPrefix(got, want) || strings.Contains(got, "health")) {
						t.Errorf("task %d is %v: got %q, want it to begin with %q", round+1, status.GetState(), got, want)
					}
				}
				w.Pass(20 * time.Second)
			}
		})
	}
}

func TestAPublishedPortThatAnswersOnlyOnLoopbackIsAFault(t *testing.T) {
	t.Parallel()
	const address, loopback = modelv1.ProbeAnswer_PROBE_ANSWER_ADDRESS, modelv1.ProbeAnswer_PROBE_ANSWER_LOOPBACK
	for name, tt := range map[string]struct {
		port   *modelv1.PublishedPort
		answer modelv1.ProbeAnswer
		fault  bool
	}{
		"the probed port":   {&modelv1.PublishedPort{Published: 8080, Target: 80}, loopback, true},
		"a reachable port":  {&modelv1.PublishedPort{Published: 8080, Target: 80}, address, false},
		"an unknown answer": {&modelv1.PublishedPort{Published: 8080, Target: 80}, 0, false},
		"another port":      {&modelv1.PublishedPort{Published: 80, Target: 81}, loopback, false},
		"a UDP port":        {&modelv1.PublishedPort{Published: 80, Target: 80, Protocol: modelv1.PortProtocol_PORT_PROTOCOL_UDP}, loopback, false},
	} {
		w := newWorld(t, 1)
		req := swarmtest.Web()
		req.Spec.Ports = []*modelv1.PublishedPort{tt.port}
		req.Template.Container.Health = &modelv1.HealthCheck{Probe: &modelv1.HealthProbe{Port: 80}}
		w.Task(91, w.PutService(req), 1, 1, taskstate.Starting)
		w.Do(&logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{
			Task: swarmtest.Num(91).Bytes(), Node: swarmtest.Num(1).Bytes(), Status: &modelv1.TaskStatus{State: taskstate.Running, ProbeAnswer: tt.answer},
		}}})
		if got := w.FormatAnswer("web"); strings.Contains(got, "web.1: port 80 is published, but answers only on loopback") != tt.fault {
			t.Errorf("%s: got %q, want a fault: %t", name, got, tt.fault)
		}
	}
}
