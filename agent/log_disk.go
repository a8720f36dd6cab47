package agent

import (
	"context"
	"log/slog"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/wait"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// logDiskInterval is how often the agent asks whether the logs of containers can be written.
const logDiskInterval = 5 * time.Second

// watchLogDisk sends each change of the fault of the disk of the logs to the managers, until ctx ends.
func (a *Agent) watchLogDisk(ctx context.Context) {
	for running := a.cfg.LogDiskFault != nil; running; running = wait.Sleep(ctx, logDiskInterval) {
		fault := a.cfg.LogDiskFault()
		if !a.conditions.setLogDisk(fault) {
			continue
		}
		if fault == nil {
			a.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "the logs of containers can be written again")
			continue
		}
		a.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "the logs of containers cannot be written, so their output is dropped",
			slog.String("dir", fault.GetDirectory()), slog.String("cause", fault.GetCause().String()))
	}
}

// setLogDisk replaces the fault of the disk of the logs, and reports whether that is a change.
func (c *conditions) setLogDisk(fault *modelv1.LogDiskFault) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if proto.Equal(fault, c.logDisk) {
		return false
	}
	c.logDisk = fault
	c.send()
	return true
}
