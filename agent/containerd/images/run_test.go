package images_test

import (
	"context"
	"sync"
	"testing"

	"github.com/containerd/errdefs"
)

func TestRunRemovesUnusedImages(t *testing.T) {
	th := newTestHost(t)
	task := th.runtime.Task(th.spec(shell("true")))
	th.must(task.Prepare(th.ctx)) // pulls the image
	th.must(task.Remove(th.ctx))
	c, own := th.containerd()
	_, err := c.ImageService().Get(own, box)
	th.must(err)

	th.runtime.CleanUpOften()
	ctx, stop := context.WithCancel(th.ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() {
		if err := th.runtime.Run(ctx); err != nil {
			t.Errorf("Run: %v, want no error", err)
		}
	})
	th.eventually("Run has removed the unused image", func() bool {
		_, err := c.ImageService().Get(own, box)
		return errdefs.IsNotFound(err)
	})
}
