package taskstate

import (
	"google.golang.org/protobuf/proto"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Available reports whether a task gets connections and counts for its service: it runs, and its health check has not withdrawn
// it. r may be nil. Every count and every rule about serving tasks builds on this function. The caller adds what it knows about
// the desired state and the node.
func Available(s State, r *modelv1.Readiness) bool { return s == Running && !r.GetWithdrawn() }

// Withdrawn reports whether the container of a task keeps running although it fails its health check. The state is STARTING if
// the check has never passed. r may be nil.
func Withdrawn(s State, r *modelv1.Readiness) bool { return r.GetWithdrawn() && !Terminal(s) }

// IsAvailable is [Available] for a status, which may be nil.
func IsAvailable(status *modelv1.TaskStatus) bool {
	return Available(status.GetState(), status.GetReadiness())
}

// IsWithdrawn is [Withdrawn] for a status, which may be nil.
func IsWithdrawn(status *modelv1.TaskStatus) bool {
	return Withdrawn(status.GetState(), status.GetReadiness())
}

// WithReadiness returns status with r, unless status has a readiness that is at least as new. It does not change its arguments.
func WithReadiness(status *modelv1.TaskStatus, r *modelv1.Readiness) *modelv1.TaskStatus {
	if r.GetSequence() <= status.GetReadiness().GetSequence() {
		return status
	}
	status = proto.CloneOf(status)
	status.Readiness = r
	return status
}

// ReadinessWithoutReason returns the readiness of a status for callers who may not see the output of a check. It can be nil.
func ReadinessWithoutReason(status *modelv1.TaskStatus) *modelv1.Readiness {
	r := proto.CloneOf(status.GetReadiness())
	if r != nil {
		r.Reason = ""
	}
	return r
}
