// Package meter provides counters and histograms that are cheap enough for every code
// path.
//
// They consist of atomics. A package keeps them as fields and updates them.
// node/metrics reads them and adds names and labels, so other packages do not depend
// on the metrics system.
//
// Invariants: an update takes no lock, allocates nothing and never blocks. A counter
// never decreases. The sum of a Histogram may include a few observations that its buckets
// lack, but never the reverse.
package meter

import (
	"sync/atomic"
	"time"
)

// A Counter counts events. The zero value is ready to use.
type Counter struct{ n atomic.Uint64 }

// Inc adds one.
func (c *Counter) Inc() { c.n.Add(1) }

// Add adds n. It ignores negative values.
func (c *Counter) Add(n int) {
	if n > 0 {
		c.n.Add(uint64(n))
	}
}

// Value returns the count.
func (c *Counter) Value() uint64 { return c.n.Load() }

// durationBounds are the upper bounds of the buckets of a DurationHistogram. They range from a write to
// a fast disk to the timeout of a caller.
var durationBounds = [...]time.Duration{
	100 * time.Microsecond, 250 * time.Microsecond, 500 * time.Microsecond,
	time.Millisecond, 2500 * time.Microsecond, 5 * time.Millisecond,
	10 * time.Millisecond, 25 * time.Millisecond, 50 * time.Millisecond,
	100 * time.Millisecond, 250 * time.Millisecond, 500 * time.Millisecond,
	time.Second, 2500 * time.Millisecond, 5 * time.Second, 10 * time.Second, 60 * time.Second,
}

// DurationHistogram is a histogram of durations. The zero value is ready to use.
type DurationHistogram struct {
	buckets [len(durationBounds) + 1]atomic.Uint64 // the last one is for durations above all bounds
	nanos   atomic.Int64
}

// Observe records one duration. A negative one counts as zero.
func (d *DurationHistogram) Observe(took time.Duration) {
	took = max(0, took)
	d.nanos.Add(int64(took))
	i := 0
	for i < len(durationBounds) && took > durationBounds[i] {
		i++
	}
	d.buckets[i].Add(1)
}

// Since records the time from begin to now.
func (d *DurationHistogram) Since(begin time.Time) { d.Observe(time.Since(begin)) }

// Read returns the current values in seconds.
func (d *DurationHistogram) Read() Histogram {
	h := read(d.buckets[:], func(i int) float64 { return durationBounds[i].Seconds() })
	h.Sum = time.Duration(d.nanos.Load()).Seconds()
	return h
}

// sizeBounds is the number of bounds of a SizeHistogram: the powers of two from 1 to 4096.
const sizeBounds = 13

// SizeHistogram is a histogram of small numbers, such as batch sizes. The zero value is ready to
// use.
type SizeHistogram struct {
	buckets [sizeBounds + 1]atomic.Uint64 // the last one is for numbers above all bounds
	sum     atomic.Uint64
}

// Observe records one number. A negative one counts as zero.
func (s *SizeHistogram) Observe(n int) {
	n = max(0, n)
	s.sum.Add(uint64(n))
	i := 0
	for i < sizeBounds && n > 1<<i {
		i++
	}
	s.buckets[i].Add(1)
}

// Read returns the current values.
func (s *SizeHistogram) Read() Histogram {
	h := read(s.buckets[:], func(i int) float64 { return float64(int(1) << i) })
	h.Sum = float64(s.sum.Load())
	return h
}

// A Histogram is a copy of a histogram's values.
type Histogram struct {
	// Count is the number of observations, and Sum is their total.
	Count uint64
	Sum   float64
	// Buckets maps each upper bound to the number of observations up to it. The counts are
	// cumulative.
	Buckets map[float64]uint64
}

func read(buckets []atomic.Uint64, bound func(int) float64) Histogram {
	h := Histogram{Buckets: make(map[float64]uint64, len(buckets)-1)}
	for i := range buckets {
		h.Count += buckets[i].Load()
		if i < len(buckets)-1 {
			h.Buckets[bound(i)] = h.Count
		}
	}
	return h
}
