package node

import (
	"context"
	"log/slog"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/skep-project/skep/agent/logs"
	"github.com/skep-project/skep/internal/id"
)

// TestTheLogWriterIsNeededFromTheFirstContainer: a node without containers has no process for their output.
func TestTheLogWriterIsNeededFromTheFirstContainer(t *testing.T) {
	dir := t.TempDir()
	n := &Node{cfg: Config{RunDir: dir, StateDir: dir, LogDir: filepath.Join(dir, "log"), Log: slog.New(slog.DiscardHandler)}}
	c, err := n.newContainerOutput()
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		stop()
		if err := c.Run(ctx); err != nil { // without a container, it starts nothing
			t.Error(err)
		}
	})
	task := id.New()
	if err := c.reload(); err != nil || len(c.needed) != 0 {
		t.Errorf("without a container: %v, the process is needed: %v", err, len(c.needed) != 0)
	}
	if _, _, err := c.Create(logs.Task{ID: task, Name: "web.1"}); err != nil || len(c.needed) != 1 {
		t.Fatalf("the first container: %v, the process is needed: %v", err, len(c.needed) != 0)
	}
	<-c.needed
	// After a reboot a task has a log but no pipes, and only the process may touch the disk of the logs.
	if err := c.Remove(id.New()); err != nil || len(c.needed) != 1 {
		t.Errorf("the removal of a task without pipes: %v, the process is needed: %v", err, len(c.needed) != 0)
	}
}
