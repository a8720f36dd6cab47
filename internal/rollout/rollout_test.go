package rollout

import (
	"testing"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestTheRolloutOfEachState(t *testing.T) {
	t.Parallel()
	const held, incumbent = modelv1.TaskRole_TASK_ROLE_HELD, modelv1.TaskRole_TASK_ROLE_INCUMBENT
	update, back := &modelv1.UpdateConfig{}, &modelv1.UpdateConfig{NoPrepare: true}
	idle := Rollout{SpreadsTarget: true, Policy: update, Role: held}
	want := map[modelv1.UpdateState]Rollout{
		modelv1.UpdateState_UPDATE_STATE_UNSPECIFIED:        idle,
		modelv1.UpdateState_UPDATE_STATE_COMPLETED:          idle,
		modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED: idle,
		modelv1.UpdateState_UPDATE_STATE_UPDATING:           {InProgress: true, SpreadsTarget: true, Policy: update, Role: held},
		modelv1.UpdateState_UPDATE_STATE_PAUSED:             {Paused: true, Policy: update, Role: held},
		modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED:   {Kind: Rollback, InProgress: true, SpreadsTarget: true, Policy: back, Role: incumbent},
		modelv1.UpdateState_UPDATE_STATE_ROLLBACK_PAUSED:    {Kind: Rollback, Paused: true, Policy: back, Role: incumbent},
	}
	for number, name := range modelv1.UpdateState_name {
		state := modelv1.UpdateState(number)
		s := &modelv1.Service{Spec: &modelv1.ServiceSpec{Update: update, Rollback: back}, Update: &modelv1.UpdateStatus{State: state}}
		if got := Of(s); got != want[state] {
			t.Errorf("%s: got %+v, want %+v", name, got, want[state])
		}
	}
}

func TestMovesDoNotSpreadTheTarget(t *testing.T) {
	t.Parallel()
	if got := Of(&modelv1.Service{Moves: []*modelv1.TaskMove{{}}}); got.Kind != Moves || got.SpreadsTarget {
		t.Errorf("got %+v, want moves that leave each slot its revision", got)
	}
}

func TestCanariesCountWhileTargetAndCurrentDiffer(t *testing.T) {
	t.Parallel()
	s := &modelv1.Service{Current: 1, Target: 2, Canaries: 3, Update: &modelv1.UpdateStatus{State: modelv1.UpdateState_UPDATE_STATE_UPDATING, WaitsSince: 1}}
	if got := Of(s); got.Canaries != 3 || !got.AwaitsPromotion || !got.InProgress {
		t.Errorf("got %+v, want an update in progress with 3 canaries that wait", got)
	}
	s.Target = 1
	if got := Of(s); got.Canaries != 0 || got.AwaitsPromotion {
		t.Errorf("got %+v on the way back, want no canaries", got)
	}
}
