package agent

import (
	"context"

	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// VolumeFindings is what a node knows about the data in its anonymous volumes. Package agent/volume implements it.
type VolumeFindings interface {
	Findings() ([]*modelv1.MisplacedData, *dispatchv1.VolumeDeletions)
	FindingsChanged() <-chan struct{}
}

// watchVolumes sends the findings about anonymous volumes to the managers, now and after each change, until ctx ends.
func (a *Agent) watchVolumes(ctx context.Context) {
	for from := a.cfg.VolumeFindings; from != nil; {
		a.conditions.setVolumes(from.Findings())
		select {
		case <-ctx.Done():
			return
		case <-from.FindingsChanged():
		}
	}
}

func (c *conditions) setVolumes(misplaced []*modelv1.MisplacedData, deletions *dispatchv1.VolumeDeletions) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.misplaced, c.deletions = misplaced, deletions
	c.send()
}
