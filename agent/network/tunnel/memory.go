package tunnel

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync/atomic"
)

const (
	// memoryLimit is the number of bytes from which the tunnel process frees unused buffers more often. Fast streams
	// would take up to 150 MB. With 80 MiB, they are 40 % slower.
	memoryLimit = 112 << 20
	// minHeadroom is the least distance between the bytes in use and the limit.
	minHeadroom = 32 << 20
)

// keepLimitingMemory calls limitMemory now, and after each garbage collection until the caller calls stop. Only a collection
// changes the known size of the live heap.
func keepLimitingMemory() (stop func()) {
	stopped := new(atomic.Bool)
	limitMemoryUntil(stopped)
	return func() { stopped.Store(true) }
}

func limitMemoryUntil(stopped *atomic.Bool) {
	if stopped.Load() {
		return
	}
	limitMemory()
	garbage := new([16]byte) // large enough that the allocator does not combine it with others
	runtime.AddCleanup(garbage, limitMemoryUntil, stopped)
}

// limitMemory sets the soft memory limit of the process. The limit stays above the live heap, or the collector would
// never rest: WireGuard queues up to 8 MiB for each host that does not answer.
func limitMemory() {
	sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(sample)
	live := int64(sample[0].Value.Uint64()) //nolint:gosec // a size in memory
	debug.SetMemoryLimit(max(memoryLimit, live+max(minHeadroom, live/4)))
}
