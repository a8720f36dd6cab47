package teamspec

import modelv1 "github.com/skep-project/skep/proto/skep/model/v1"

// LimitHealthCheck raises the intervals of a complete health check to those that a team may ask for. They can come from the image,
// which the managers do not read.
func LimitHealthCheck(h *modelv1.HealthCheck) {
	h.Interval, h.StartInterval = max(h.GetInterval(), int64(MinInterval)), max(h.GetStartInterval(), int64(MinInterval))
}
