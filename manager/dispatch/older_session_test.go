package dispatch

import (
	"testing"
	"time"
)

func TestAHeartbeatOfAnOlderSessionDelaysOnlyTheLossOfItsNode(t *testing.T) {
	t.Parallel()
	const lease = 10 * time.Second
	for name, tt := range map[string]struct {
		edit        func(*livenessReport)
		until, want time.Duration // of the older session's messages; of the state Down
	}{
		"the host dies":         {func(*livenessReport) {}, 2 * lease, 3 * lease},
		"no new session works":  {func(*livenessReport) {}, time.Hour, maxOlderLeases * lease},
		"the heartbeat is late": {func(r *livenessReport) { r.age = time.Second }, 2 * lease, 3*lease - time.Second},
		"an end":                {func(r *livenessReport) { r.ended = true }, time.Hour, lease},
		"an opening":            {func(r *livenessReport) { r.opening = true }, time.Hour, lease},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l, older := leasesOf(1), heartbeatOf(1, 1)
			l.handle(older, epoch)
			l.handle(heartbeatOf(1, 2), epoch)
			tt.edit(&older)
			var elapsed time.Duration
			for ; l.stateOf(1) != down; elapsed += leaseTick {
				if elapsed <= tt.until && l.handle(older, epoch) {
					t.Fatalf("after %v, the older session gets a confirmation", elapsed)
				}
				if elapsed > lease/2 && l.stateOf(1) != unknown {
					t.Fatalf("state after %v = %v, want UNKNOWN", elapsed, l.stateOf(1))
				}
				l.tick(epoch)
			}
			if elapsed != tt.want {
				t.Errorf("Down after %v, want %v", elapsed, tt.want)
			}
		})
	}
}

// TestALowerCounterOfTheSameBootCountsAfterALease uses a host that returns to a snapshot with its memory.
func TestALowerCounterOfTheSameBootCountsAfterALease(t *testing.T) {
	t.Parallel()
	l, reverted := leasesOf(1), heartbeatOf(1, 3)
	reverted.opening = true
	l.handle(heartbeatOf(1, 900), epoch)
	l.tickN(l.leaseTicks, epoch)
	if !l.handle(reverted, epoch) || l.stateOf(1) != ready {
		t.Errorf("state after the opening of a session with a lower counter = %v, want READY", l.stateOf(1))
	}
}
