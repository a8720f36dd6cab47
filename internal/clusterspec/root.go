package clusterspec

import (
	"time"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The managers refuse a schedule for root rotations with an interval outside these limits.
const (
	MinRootRotation = 24 * time.Hour
	MaxRootRotation = 10 * 366 * 24 * time.Hour
)

// NextRootRotation returns the log time at which the leader starts a rotation of the root CA: when the root has the age of the
// interval, or one interval after an abort. It returns the zero time without a schedule, and during a rotation.
func NextRootRotation(c *modelv1.Cluster) time.Time {
	if c.GetSpec().GetRootRotation() == 0 || c.GetRoot().GetRotation() != nil {
		return time.Time{}
	}
	last := c.GetRoot().GetLast()
	since := max(c.GetMeta().GetCreatedAt(), last.GetStartedAt())
	if last.GetOutcome() == modelv1.RootOutcome_ROOT_OUTCOME_ABORTED {
		since = last.GetEndedAt()
	}
	return time.Unix(0, since+c.GetSpec().GetRootRotation())
}
