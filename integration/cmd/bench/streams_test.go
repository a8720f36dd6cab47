package main

import (
	"testing"
	"time"

	"github.com/skep-project/skep/internal/testenv"
)

func TestStreamEndsAfterItsTime(t *testing.T) {
	testenv.Need(t, testenv.Root)
	const own = "/proc/self/ns/net"
	received, took, used, err := stream{own, own, "127.0.0.1"}.run(t.Context(), 50*time.Millisecond)
	if err != nil || received == 0 || took < 50*time.Millisecond || took > 5*time.Second || used < 0 {
		t.Errorf("received %d bytes in %v with %v of CPU time, %v; want some in 50 ms", received, took, used, err)
	}
}
