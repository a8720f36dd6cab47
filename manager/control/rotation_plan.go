package control

import (
	"fmt"

	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A rotationAction is the next step in the rotation of a secret or config.
type rotationAction int

const (
	// rotationWaits: services are being updated.
	rotationWaits rotationAction = iota
	// updateService: give a service the next version.
	updateService
	// restoreService: give a service its former version again.
	restoreService
	// failRotation: a service failed its update, so all services go back.
	failRotation
	// completeRotation: all services use the next version, so the name moves to it.
	completeRotation
	// endFailedRotation: all services are back.
	endFailedRotation
	// updateVolume: the rotation is about to end, so a cluster volume gets the version that stays.
	updateVolume
)

// A rotationStep is the result of planRotation.
type rotationStep struct {
	action rotationAction
	// service is the service to change.
	service id.ID
	// reason states why the rotation fails.
	reason string
}

// A rotatedService is a service whose template refers to a version of the secret or config.
type rotatedService struct {
	id   id.ID
	name string
	// usesNext and usesOther report whether the template refers to the next version, and whether it
	// refers to another one.
	usesNext, usesOther bool
	update              *modelv1.UpdateStatus
}

func (s *rotatedService) updating() bool {
	state := s.update.GetState()
	return state == modelv1.UpdateState_UPDATE_STATE_UPDATING || state == modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED
}

// paused reports whether an operator must decide about the last update. A rollback that paused does not
// count: the next version can be what the service needs.
func (s *rotatedService) paused() bool {
	return s.update.GetState() == modelv1.UpdateState_UPDATE_STATE_PAUSED
}

// rolledBackSince reports whether the last update of the service is a rollback that began at the time
// or later.
func (s *rotatedService) rolledBackSince(at int64) bool {
	switch s.update.GetState() {
	case modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED, modelv1.UpdateState_UPDATE_STATE_ROLLBACK_PAUSED, modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED:
		return s.update.GetStartedAt() >= at
	}
	return false
}

// planRotation returns the next step of a rotation. It depends only on the stored state, so a new
// leader continues where the previous one stopped.
func planRotation(r *modelv1.FileRotation, services []rotatedService) rotationStep {
	if r.GetState() == modelv1.FileRotationState_FILE_ROTATION_STATE_ROLLING_BACK {
		return planRestore(services)
	}
	for i := range services {
		if s := &services[i]; s.paused() || s.rolledBackSince(r.GetStartedAt()) {
			return rotationStep{action: failRotation, reason: fmt.Sprintf("service %s: %s", s.name, s.update.GetMessage())}
		}
	}
	next := rotationStep{action: completeRotation}
	for i := range services {
		switch s := &services[i]; {
		case s.updating():
			next.action = rotationWaits
		case s.usesOther:
			return rotationStep{action: updateService, service: s.id}
		}
	}
	return next
}

// planRestore returns the next step after a service failed its update. A rollback that is paused does
// not delay the end, because only an operator can continue it.
func planRestore(services []rotatedService) rotationStep {
	next := rotationStep{action: endFailedRotation}
	for i := range services {
		switch s := &services[i]; {
		case s.usesNext:
			return rotationStep{action: restoreService, service: s.id}
		case s.updating():
			next.action = rotationWaits
		}
	}
	return next
}
