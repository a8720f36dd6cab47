package service

import (
	"testing"

	"github.com/skep-project/skep/internal/convergence"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAChangeWaitsForTheUpdateInProgress(t *testing.T) {
	t.Parallel()
	withReplicas := func(n uint64) *modelv1.ServiceSpec {
		return &modelv1.ServiceSpec{Mode: &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: n}}}
	}
	for _, tt := range []struct {
		state    modelv1.UpdateState
		replicas uint64
		want     convergence.Goal
	}{
		{modelv1.UpdateState_UPDATE_STATE_UPDATING, 3, convergence.Goal{Update: true}},
		{modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED, 3, convergence.Goal{Update: true, Rollback: true}},
		{modelv1.UpdateState_UPDATE_STATE_UPDATING, 5, convergence.Goal{Scale: true}},
		{modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED, 3, convergence.Goal{}},
	} {
		was := &controlv1.ServiceView{Service: &modelv1.Service{Spec: withReplicas(3), Update: &modelv1.UpdateStatus{State: tt.state}}}
		if got := goalOf(was, &controlv1.UpdateServiceRequest{Spec: withReplicas(tt.replicas)}, true); got != tt.want {
			t.Errorf("%s, from 3 to %d replicas: the goal is %+v, want %+v", tt.state, tt.replicas, got, tt.want)
		}
	}
}
