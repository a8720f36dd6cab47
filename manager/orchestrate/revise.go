package orchestrate

import (
	"fmt"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/servicemode"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Revise makes revision the target of s and starts the update to it. The caller must own
// s; now is Unix nanoseconds of log time. Previous becomes the current revision, so a
// rollback skips the target of a failed update. A new service has no current revision and
// gets no update. The revision of a job applies to its next run, so a job has no updates.
// An update that overtakes one with canaries keeps their number.
func Revise(s *modelv1.Service, revision uint64, now int64) {
	s.LastRevision = max(s.GetLastRevision(), revision)
	if s.GetCurrent() == 0 || servicemode.IsJob(s.GetSpec()) {
		s.Current, s.Target = revision, revision
		return
	}
	if s.GetTarget() == s.GetCurrent() {
		s.Canaries = 0
	}
	s.Current = Baseline(s)
	s.Previous, s.Target, s.Moves = s.GetCurrent(), revision, nil
	s.Update = &modelv1.UpdateStatus{
		State: modelv1.UpdateState_UPDATE_STATE_UPDATING, StartedAt: now, Message: "update in progress"}
}

// Baseline returns the revision to which the next update of s returns if it fails.
func Baseline(s *modelv1.Service) uint64 {
	if s.GetUpdate().GetState() == modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED && (s.GetTarget() < s.GetCurrent() || TargetsPreviousRelease(s)) {
		return s.GetTarget() // the operator has left the newer one, so a failed update must not return to it
	}
	return s.GetCurrent()
}

// TargetsPreviousRelease reports whether a rollback to the previous release has chosen the target of s. That target is usually a
// copy with the highest number, so its number does not show that it is the older release.
func TargetsPreviousRelease(s *modelv1.Service) bool {
	return s.GetPreviousRelease() != 0 && s.GetPreviousRelease() == s.GetTarget()
}

// RollBack makes the previous revision the target of s, which the caller must own. A
// second RollBack returns to the old target. It returns ErrFailedPrecondition if the
// service has no previous revision.
func RollBack(s *modelv1.Service, now int64) error {
	if s.GetPrevious() == 0 {
		return fmt.Errorf("service %s has no previous revision to roll back to: %w",
			s.GetSpec().GetName(), errdefs.ErrFailedPrecondition)
	}
	from := s.GetTarget()
	startRollback(s, now, "rollback in progress")
	s.Previous = from
	return nil
}

// Resume continues a paused update of s, which the caller must own. It returns false if
// no update is paused.
func Resume(s *modelv1.Service, now int64) bool {
	state, message := modelv1.UpdateState_UPDATE_STATE_UPDATING, "update in progress"
	switch s.GetUpdate().GetState() {
	case modelv1.UpdateState_UPDATE_STATE_PAUSED:
	case modelv1.UpdateState_UPDATE_STATE_ROLLBACK_PAUSED:
		state, message = modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED, "rollback in progress"
	default:
		return false
	}
	s.Update = &modelv1.UpdateStatus{State: state, StartedAt: now, Message: message}
	return true
}

// startRollback makes the previous revision the target and clears Previous.
func startRollback(s *modelv1.Service, now int64, message string) {
	s.Target, s.Previous, s.Moves = s.GetPrevious(), 0, nil
	s.Update = &modelv1.UpdateStatus{
		State: modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED, StartedAt: now, Message: message}
}
