package tunnel

import (
	"runtime/debug"
	"runtime/metrics"
)

const (
	// memoryLimit is the number of bytes from which the tunnel process frees unused buffers more often. Fast streams
	// would take up to 150 MB. With 80 MiB, they are 40 % slower.
	memoryLimit = 112 << 20
	// minHeadroom is the least distance between the bytes in use and the limit.
	minHeadroom = 32 << 20
)

// limitMemory sets the soft memory limit of the process. The limit stays above the live heap, or the collector would
// never rest: WireGuard queues up to 8 MiB for each host that does not answer.
func limitMemory() {
	sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(sample)
	live := int64(sample[0].Value.Uint64()) //nolint:gosec // a size in memory
	debug.SetMemoryLimit(max(memoryLimit, live+max(minHeadroom, live/4)))
}
