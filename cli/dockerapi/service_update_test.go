package dockerapi

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-project/skep/internal/servicespec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAnUpdateKeepsThePreparationAndAGrowingDelay(t *testing.T) {
	t.Parallel()
	update := servicespec.DefaultUpdate()
	update.NoPrepare = true
	v := &controlv1.ServiceView{Template: &modelv1.TaskTemplate{}, Service: &modelv1.Service{Spec: &modelv1.ServiceSpec{Name: "web", Update: update, Rollback: update,
		Restart: &modelv1.RestartPolicy{Delay: int64(time.Second), MaxDelay: int64(time.Minute)}}}}
	for name, tt := range map[string]struct {
		sent *swarm.RestartPolicy
		want time.Duration
	}{
		"no policy":      {nil, time.Minute},
		"another policy": {&swarm.RestartPolicy{MaxAttempts: new(uint64(3))}, time.Minute},
		"a longer delay": {&swarm.RestartPolicy{Delay: new(time.Hour)}, time.Hour},
	} {
		sent := storedSpec(v, v.GetTemplate(), false)
		sent.TaskTemplate.RestartPolicy, sent.UpdateConfig, sent.RollbackConfig = tt.sent, &swarm.UpdateConfig{Parallelism: 2}, nil
		got := updateWith(t, v, sent).GetSpec()
		if !got.GetUpdate().GetNoPrepare() || !got.GetRollback().GetNoPrepare() || time.Duration(got.GetRestart().GetMaxDelay()) != tt.want {
			t.Errorf("%s: got %v, want no preparation and a delay of at most %v", name, got, tt.want)
		}
	}
}

func TestAnUpdateKeepsTheIdentity(t *testing.T) {
	t.Parallel()
	v := &controlv1.ServiceView{Template: &modelv1.TaskTemplate{Identity: &modelv1.ServiceIdentity{Signal: "HUP"}}, Service: &modelv1.Service{Spec: &modelv1.ServiceSpec{Name: "web"}}}
	sent := storedSpec(v, v.GetTemplate(), false)
	sent.TaskTemplate.ContainerSpec.Image = "web:2"
	if got := updateWith(t, v, sent).GetTemplate(); got.GetIdentity().GetSignal() != "HUP" || got.GetContainer().GetImage() != "web:2" {
		t.Errorf("got %v, want the new image with the same identity", got)
	}
}
