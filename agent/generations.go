package agent

import (
	"context"
	"log/slog"

	"github.com/skep-project/skep/agent/session"
	"github.com/skep-project/skep/agent/worker"
	"github.com/skep-project/skep/internal/id"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Generations are the counters that show whether a pinned volume has older data. Package agent/volume describes the methods.
type Generations interface {
	Generations() []*modelv1.VolumeGeneration
	ExpectGenerations(volumes []*dispatchv1.AssignedVolume, complete bool)
	KeepGenerations(ctx context.Context, connected func() bool, stop func(volume id.ID, reason string), log *slog.Logger)
}

func (a *Agent) onGenerations(volumes []*dispatchv1.AssignedVolume, complete bool) {
	if a.cfg.Generations != nil {
		a.cfg.Generations.ExpectGenerations(volumes, complete)
	}
}

// keepGenerations raises the counters until ctx ends.
func (a *Agent) keepGenerations(ctx context.Context, w *worker.Worker, c *session.Client) {
	if a.cfg.Generations == nil {
		return
	}
	connected := func() bool { s := c.Status(); return s.Confirmed && s.HasAssignments }
	a.cfg.Generations.KeepGenerations(ctx, connected, w.StopUsersOf, a.cfg.Log)
}
