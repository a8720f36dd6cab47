package session

import (
	"testing"
	"time"
)

// TestShorterLeaseRestartsConfirmDeadline: the managers had a third of the old
// lease to confirm them.
func TestShorterLeaseRestartsConfirmDeadline(t *testing.T) {
	t.Parallel()
	now := time.Unix(1e9, 0)
	h := newHeartbeats()
	h.next(now)
	for _, tt := range []struct {
		after, lease, doubt time.Duration // since now
	}{
		{0, 9 * time.Second, 3 * time.Second},
		{time.Second, 3 * time.Second, 2 * time.Second}, // shorter
		{1500 * time.Millisecond, 3 * time.Second, 2 * time.Second},
		{1500 * time.Millisecond, 6 * time.Second, 3 * time.Second}, // longer
	} {
		h.set(time.Second, tt.lease, now.Add(tt.after))
		if got := h.confirmDeadline().Sub(now); got != tt.doubt {
			t.Errorf("lease %v after %v: the confirm deadline is after %v, want %v", tt.lease, tt.after, got, tt.doubt)
		}
	}
}
