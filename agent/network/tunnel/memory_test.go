package tunnel

import (
	"runtime"
	"runtime/debug"
	"testing"
)

func TestTheMemoryLimitFollowsTheQueuesOfSilentHosts(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
	limit := func() int64 {
		runtime.GC()
		limitMemory()
		return debug.SetMemoryLimit(-1)
	}
	const queued = 20 * 8 << 20
	queues := make([]byte, queued)
	during := limit()
	runtime.KeepAlive(queues)
	if after := limit(); during < queued+minHeadroom || after >= during {
		t.Errorf("the limit is %d with %d queued bytes, and %d after them; want room above them, and then less", during, queued, after)
	}
}
