package dispatch

import (
	"testing"
	"time"
)

func TestTheMassFailureGuardIgnoresNodesThatAreDown(t *testing.T) {
	t.Parallel()
	l := leasesOf(7)
	// runLease counts one lease in which the nodes 1 to last send heartbeats.
	runLease := func(last byte) {
		for range ticks(10 * time.Second) {
			l.tick(epoch)
			for n := byte(1); n <= last; n++ {
				l.handle(heartbeatOf(n, 1), epoch)
			}
		}
	}
	runLease(7)
	runLease(4)
	if l.stateOf(5) != down {
		t.Fatalf("three of seven nodes are silent for a lease, and one of them is %v, want DOWN", l.stateOf(5))
	}
	runLease(1)
	if l.stateOf(2) == down {
		t.Fatal("three of the remaining four nodes were declared Down together without another lease")
	}
	runLease(1)
	if l.stateOf(2) != down || l.stateOf(1) != ready {
		t.Errorf("states after the second lease = %v, %v, want DOWN and READY", l.stateOf(2), l.stateOf(1))
	}
}
