package main

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/internal/meter"
)

func TestTheSlowestNodeDecides(t *testing.T) {
	before := []meter.Histogram{{Count: 1, Sum: 5}, {Count: 3, Sum: 1}}
	if took, changed := slowestRouter(before, []meter.Histogram{{Count: 2, Sum: 5.001}, {Count: 5, Sum: 1.008}}); took.Round(time.Microsecond) != 4*time.Millisecond || !changed {
		t.Errorf("took %v, %v; want 4 ms, the mean of two changes", took, changed)
	}
}

func TestASlowNodeIsAFigureAndOneWithoutTheChangeAnError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		before, began := []meter.Histogram{{}, {}}, time.Now()
		took, err := awaitRouters(t.Context(), before, func() []meter.Histogram {
			if time.Since(began) < time.Second {
				return []meter.Histogram{{Count: 1, Sum: 0.01}, {}}
			}
			return []meter.Histogram{{Count: 1, Sum: 0.01}, {Count: 1, Sum: 1}}
		})
		if took != time.Second || err != nil {
			t.Errorf("took %v, %v; want the second of the slow node", took, err)
		}
		if _, err := awaitRouters(t.Context(), before, func() []meter.Histogram { return before }); err == nil {
			t.Error("no error for nodes that never change their rules")
		}
	})
}
