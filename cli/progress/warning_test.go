package progress_test

import (
	"context"
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/progress"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAPublishedPortThatAnswersOnlyOnLoopbackGetsAWarning(t *testing.T) {
	t.Parallel()
	const address, loopback = modelv1.ProbeAnswer_PROBE_ANSWER_ADDRESS, modelv1.ProbeAnswer_PROBE_ANSWER_LOOPBACK
	for _, tt := range []struct {
		target uint32
		answer modelv1.ProbeAnswer
		want   string
	}{
		{80, loopback, "service ping: port 80 is published, but answers only on loopback, so clients cannot reach it"},
		{80, address, ""},
		{81, loopback, ""},
	} {
		svc := service(1, 1, 1, modelv1.UpdateState_UPDATE_STATE_UNSPECIFIED)
		svc.Service.Spec.Update.Monitor = 0
		svc.Service.Spec.Ports = []*modelv1.PublishedPort{{Published: 8080, Target: tt.target}}
		svc.Template = &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Health: &modelv1.HealthCheck{Probe: &modelv1.HealthProbe{Port: 80}}}}
		running := task(1, 1, taskstate.Running, taskstate.Running, "")
		running.Task.Status.ProbeAnswer = tt.answer
		state := completeMessage(svc, running)

		var got []string
		w := progress.Waiter{Warn: func(texts []string) { got = texts }, Open: func(ctx context.Context, _ error) (progress.Source, error) {
			return &fakeSource{ctx: ctx, steps: []step{{m: state}}}, nil
		}}
		if err := w.Wait(t.Context()); err != nil || strings.Join(got, "\n") != tt.want {
			t.Errorf("%+v: got %q, %v", tt, got, err)
		}
		g := progress.Group{Read: func(context.Context) (map[string]*controlv1.WatchServiceResponse, error) {
			return map[string]*controlv1.WatchServiceResponse{"id": state}, nil
		}}
		if _, err := g.Wait(t.Context(), []progress.Member{{ID: "id", Name: "ping"}}); err != nil || strings.Join(g.Warnings(), "\n") != tt.want {
			t.Errorf("%+v: a group got %q, %v", tt, g.Warnings(), err)
		}
	}
}

func TestANodeThatKeepsAnEarlierRevisionGetsAWarning(t *testing.T) {
	t.Parallel()
	for revision, want := range map[uint64]string{
		1: `service ping is not updated on dev02, where an earlier version keeps running; "ctl explain ping" shows the reason`,
		2: "",
	} {
		svc := service(0, 2, 2, modelv1.UpdateState_UPDATE_STATE_COMPLETED)
		svc.Service.Spec.Mode, svc.Desired = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}, 2
		first, second := task(0, 2, taskstate.Running, taskstate.Running, ""), task(0, revision, taskstate.Running, taskstate.Running, "")
		replaced := task(0, 1, taskstate.Shutdown, taskstate.Shutdown, "")
		first.NodeName, second.NodeName, replaced.NodeName = "dev01", "dev02", "dev01"
		first.Task.Id, second.Task.Id, replaced.Task.Id = []byte("first"), []byte("second"), []byte("replaced")

		var got []string
		w := progress.Waiter{Goal: progress.Goal{Update: true}, Warn: func(texts []string) { got = texts }, Open: func(ctx context.Context, _ error) (progress.Source, error) {
			return &fakeSource{ctx: ctx, steps: []step{{m: completeMessage(svc, first, second, replaced)}}}, nil
		}}
		if err := w.Wait(t.Context()); err != nil || strings.Join(got, "\n") != want {
			t.Errorf("revision %d: got %q, %v; want %q", revision, got, err, want)
		}
	}
}
