package netstate

import (
	"testing"
	"time"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestConnectionsAreResetAfterAFifthOfTheLease(t *testing.T) {
	t.Parallel()
	for lease, want := range map[time.Duration]time.Duration{0: 2 * time.Second, 5 * time.Second: 2 * time.Second, time.Minute: 12 * time.Second} {
		if got := resetAfter(&modelv1.ClusterSpec{Lease: int64(lease)}); got != want {
			t.Errorf("lease %v: reset after %v, want %v", lease, got, want)
		}
	}
}
