package meter_test

import (
	"math"
	"sync"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skep-project/skep/internal/meter"
)

func TestCounterNeverDecreases(t *testing.T) {
	t.Parallel()
	var c meter.Counter
	c.Inc()
	c.Add(3)
	c.Add(0)
	c.Add(-5)
	if got := c.Value(); got != 4 {
		t.Errorf("value = %d, want 4", got)
	}
}

func TestDurationsAreCountedInTheirBucket(t *testing.T) {
	t.Parallel()
	var d meter.DurationHistogram
	for _, took := range []time.Duration{-time.Second, 100 * time.Microsecond, 100*time.Microsecond + 1, time.Hour} {
		d.Observe(took)
	}
	h := d.Read()
	if h.Count != 4 || h.Buckets[0.0001] != 2 || h.Buckets[0.00025] != 3 || h.Buckets[60] != 3 {
		t.Errorf("histogram = %+v; want 4 observations, 2 up to 0.1 ms, 3 up to 0.25 ms and 60 s", h)
	}
	if want := 3600.0002; math.Abs(h.Sum-want) > 1e-6 {
		t.Errorf("sum = %v, want %v", h.Sum, want)
	}
}

func TestSizeHistogramMatchesObservations(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		var s meter.SizeHistogram
		sum := 0
		sizes := rapid.SliceOf(rapid.IntRange(0, 10_000)).Draw(t, "sizes")
		for _, n := range sizes {
			s.Observe(n)
			sum += n
		}
		h := s.Read()
		if h.Count != uint64(len(sizes)) || h.Sum != float64(sum) {
			t.Fatalf("count %d sum %v, want %d and %d", h.Count, h.Sum, len(sizes), sum)
		}
		for bound, upto := range h.Buckets {
			want := uint64(0)
			for _, n := range sizes {
				if float64(n) <= bound {
					want++
				}
			}
			if upto != want {
				t.Fatalf("bucket %v: %d observations, want %d", bound, upto, want)
			}
		}
	})
}

func TestConcurrentObservationsAreCounted(t *testing.T) {
	t.Parallel()
	var d meter.DurationHistogram
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			for range 1000 {
				d.Observe(time.Millisecond)
			}
		})
	}
	wg.Wait()
	if h := d.Read(); h.Count != 4000 || h.Buckets[0.001] != 4000 {
		t.Errorf("histogram = %+v, want 4000 observations up to 1 ms", h)
	}
}

func BenchmarkObserve(b *testing.B) {
	var d meter.DurationHistogram
	for b.Loop() {
		d.Observe(300 * time.Microsecond)
	}
}
