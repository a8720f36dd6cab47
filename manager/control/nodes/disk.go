package nodes

import (
	"context"
	"time"

	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

const (
	// diskTimeout limits the wait for a node, which measures for at most 3 s.
	diskTimeout = 5 * time.Second
	// maxDiskObjects limits the objects of an answer, because the node can be compromised. The rest is left out.
	maxDiskObjects = 8
)

// Disk asks a node what fills its disk. It returns nil if the node does not answer.
func (s *Server) Disk(ctx context.Context, node id.ID) *dispatchv1.MeasureDiskResponse {
	ctx, stop := context.WithTimeout(ctx, diskTimeout)
	defer stop()
	answer := &dispatchv1.MeasureDiskResponse{}
	if s.cfg.CallNode == nil || s.cfg.CallNode(ctx, node, dispatchv1.StreamKind_STREAM_KIND_MEASURE_DISK, &dispatchv1.MeasureDiskRequest{}, answer) != nil {
		return nil
	}
	answer.Largest = answer.GetLargest()[:min(len(answer.GetLargest()), maxDiskObjects)]
	return answer
}
