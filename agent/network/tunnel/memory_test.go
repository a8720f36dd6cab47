package tunnel

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"testing"

	"github.com/skep-project/skep/agent/network/networktest"
)

func TestTheMemoryLimitFollowsTheQueuesOfSilentHosts(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
	defer keepLimitingMemory()()
	await := func(want string, is func(limit int64) bool) {
		t.Helper()
		networktest.Eventually(t, func() error {
			runtime.GC()
			if limit := debug.SetMemoryLimit(-1); !is(limit) {
				return fmt.Errorf("the limit is %d, want %s", limit, want)
			}
			return nil
		})
	}
	const queued = 20 * 8 << 20
	queues := make([]byte, queued)
	await("room above the queues", func(limit int64) bool { return limit >= queued+minHeadroom })
	during := debug.SetMemoryLimit(-1)
	runtime.KeepAlive(queues)
	await("less after the queues", func(limit int64) bool { return limit < during-minHeadroom })
}
