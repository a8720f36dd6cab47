package containerd_test

import (
	"context"
	"testing"
	"time"
)

func TestACancelledHeldTaskLeavesNoLease(t *testing.T) {
	th := newTestHost(t)
	th.must(th.runtime.Task(th.spec(withVolume("conf"))).PrepareHeld(th.ctx)) // pulls the image
	for i := range 60 {
		c := th.runtime.Task(th.spec(withVolume("conf")))
		ctx, stop := context.WithTimeout(th.ctx, time.Duration(i)*time.Millisecond)
		_ = c.PrepareHeld(ctx) // it may finish in time
		stop()
		th.must(c.Remove(th.ctx))
	}
	other, own := th.containerd()
	if left, err := other.LeasesService().List(own); err != nil || len(left) > 0 {
		t.Errorf("%d leases left, %v; want none", len(left), err)
	}
}
