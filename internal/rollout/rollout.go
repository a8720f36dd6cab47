// Package rollout describes the planned change of a service's tasks: an update, a rollback or moves.
//
// The record of a service stores all three as the state of an update, as Docker does. Planner and views ask a [Rollout]
// instead of comparing these states, so that they agree.
package rollout

import (
	"cmp"
	"time"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Kind is what a rollout changes.
type Kind uint8

// The kinds. Between rollouts, the kind is Update.
const (
	Update   Kind = iota // to a new revision
	Rollback             // to an earlier revision
	Moves                // of tasks to other nodes, with their revision
)

// A Rollout is the state of the planned change of one service.
type Rollout struct {
	Kind Kind
	// InProgress is true while the rollout judges the failures of its tasks.
	InProgress bool
	// Paused is true while the rollout waits for an operator.
	Paused bool
	// SpreadsTarget is true if slots of other revisions may take the target revision. That continues after an update, for
	// the slots that it has skipped or in which it has tolerated a failure.
	SpreadsTarget bool
	// Canaries is the number of slots that may leave the current revision before a promotion. It limits SpreadsTarget, and the
	// rollout cannot complete. 0 means no limit.
	Canaries uint64
	// AwaitsPromotion is true while the canaries have passed their monitoring. The rollout stays in progress.
	AwaitsPromotion bool
	// Promoted is true while the rollout gives the revision of its former canaries to all slots.
	Promoted bool
	// Policy applies to the rollout and to drains. It is never nil.
	Policy *modelv1.UpdateConfig
	// Role is that of a new task in a handover, if the nodes can hold one. INCUMBENT means that the old task stops first.
	Role modelv1.TaskRole
}

// defaultPolicy applies if the record has no policy. Normally the managers fill it in.
var defaultPolicy = &modelv1.UpdateConfig{Parallelism: 1, Monitor: int64(5 * time.Second)}

// Of returns the rollout of a service, which may be nil.
func Of(s *modelv1.Service) (r Rollout) {
	switch s.GetUpdate().GetState() {
	case modelv1.UpdateState_UPDATE_STATE_UPDATING:
		r.InProgress = true
	case modelv1.UpdateState_UPDATE_STATE_PAUSED:
		r.Paused = true
	case modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED:
		r.Kind, r.InProgress = Rollback, true
	case modelv1.UpdateState_UPDATE_STATE_ROLLBACK_PAUSED:
		r.Kind, r.Paused = Rollback, true
	}
	if len(s.GetMoves()) > 0 {
		r.Kind = Moves
	}
	r.SpreadsTarget = !r.Paused && r.Kind != Moves
	if s.GetTarget() != s.GetCurrent() { // the record keeps the number after a rollback, for a second one
		r.Canaries = s.GetCanaries()
	}
	passed := r.InProgress && s.GetUpdate().GetWaitsSince() != 0
	r.AwaitsPromotion, r.Promoted = passed && r.Canaries > 0, passed && s.GetCanaries() == 0
	if r.Policy = s.GetSpec().GetUpdate(); r.Kind == Rollback {
		r.Policy = s.GetSpec().GetRollback()
	}
	r.Policy = cmp.Or(r.Policy, defaultPolicy)
	r.Role = roleFor(r.Policy, s.GetSpec().GetExclusive())
	return r
}

func roleFor(policy *modelv1.UpdateConfig, exclusive bool) modelv1.TaskRole {
	switch {
	case policy.GetOrder() == modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST && !exclusive:
		return modelv1.TaskRole_TASK_ROLE_OVERLAPPING
	case policy.GetNoPrepare():
		return modelv1.TaskRole_TASK_ROLE_INCUMBENT
	}
	return modelv1.TaskRole_TASK_ROLE_HELD
}

// StartsRollback reports whether the change from old to next starts a rollback. It is false if the change resumes one.
func StartsRollback(old, next *modelv1.Service) bool {
	return old.GetTarget() != next.GetTarget() && next.GetUpdate().GetState() == modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED
}

// CanBeCancelled reports whether s has an update that has not completed, so that a rollback returns to the current revision.
func CanBeCancelled(s *modelv1.Service) bool {
	state := s.GetUpdate().GetState()
	isUnfinished := state == modelv1.UpdateState_UPDATE_STATE_UPDATING || state == modelv1.UpdateState_UPDATE_STATE_PAUSED
	return isUnfinished && s.GetTarget() != s.GetCurrent() && s.GetPrevious() == s.GetCurrent()
}
