package firstgc

import (
	"os"
	"runtime"
	"runtime/metrics"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/testenv"
)

func percent() uint64 {
	sample := []metrics.Sample{{Name: "/gc/gogc:percent"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

func TestTheDefaultAppliesAfterTheFirstCollection(t *testing.T) {
	if os.Getenv("GOGC") != "" {
		testenv.Lacks(t, "an environment without GOGC")
	}
	runtime.GC()
	for began := time.Now(); percent() != 100; runtime.Gosched() { // the cleanup has its own goroutine
		if time.Since(began) > time.Minute {
			t.Fatalf("GC percentage %d, want 100", percent())
		}
	}
}
