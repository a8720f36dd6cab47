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

// The limits for the deadline of a root rotation. A caller without the role admin needs at least MinRotatorDeadline, because nodes
// and users that miss the deadline can be locked out.
const (
	MinRootDeadline    = time.Minute
	MinRotatorDeadline = time.Hour
	MaxRootDeadline    = 90 * 24 * time.Hour
)

// NextRootRotation returns the log time at which the leader starts a rotation of the root CA: one interval after the end of the
// last one. It returns the zero time without a schedule, and during a rotation.
func NextRootRotation(c *modelv1.Cluster) time.Time {
	if c.GetSpec().GetRootRotation() == 0 || c.GetRoot().GetRotation() != nil {
		return time.Time{}
	}
	since := max(c.GetMeta().GetCreatedAt(), c.GetRoot().GetLast().GetEndedAt())
	return time.Unix(0, since+c.GetSpec().GetRootRotation())
}
