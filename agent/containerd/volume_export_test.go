package containerd

import (
	"context"
	"time"

	"github.com/skep-project/skep/agent/exec"
)

// WhilePaused calls work in place of the last pass of a snapshot.
func WhilePaused(ctx context.Context, job exec.Controller, volume string, work func()) error {
	run := snapshotRun{controller: job.(*controller)}
	return run.whilePaused(ctx, []string{volume}, time.Hour, func(context.Context) error { work(); return nil })
}
