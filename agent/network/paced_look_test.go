package network

import (
	"testing"
	"time"
)

// lookAllTheTime has the next event at the end of each look, for a time. It returns the time of all looks, and the longest delay.
func lookAllTheTime(p *pacedLook, now *time.Time, length, cost time.Duration) (used, longest time.Duration) {
	for end := now.Add(length); now.Before(end); used += cost {
		delay := p.delay(*now)
		p.beginLook(now.Add(delay))
		*now, longest = now.Add(delay+cost), max(longest, delay)
		p.endLook(*now)
	}
	return used, longest
}

func TestAProgramThatUndoesEachRepairCostsLittleTime(t *testing.T) {
	t.Parallel()
	const repair = 50 * time.Millisecond
	p, now := newPacedLook(), time.Now()
	if _, longest := lookAllTheTime(&p, &now, time.Second, repair); longest != settleTime {
		t.Errorf("the first repairs wait for up to %v, want %v", longest, settleTime)
	}
	if used, _ := lookAllTheTime(&p, &now, time.Hour, repair); used > time.Hour/lookShare+lookBurst {
		t.Errorf("the repairs of an hour take %v, want one part in %d", used, lookShare)
	}
	if got := p.delay(now.Add(hostCheckInterval)); got != settleTime {
		t.Errorf("after the fight, a repair waits for %v, want %v", got, settleTime)
	}
}

func TestASlowLookDelaysTheNextOneNoLongerThanTheRegularCheck(t *testing.T) {
	t.Parallel()
	p, now := newPacedLook(), time.Now()
	if _, longest := lookAllTheTime(&p, &now, time.Hour, 3*time.Second); longest != hostCheckInterval {
		t.Errorf("the longest delay is %v, want %v", longest, hostCheckInterval)
	}
}

func TestFurtherEventsDoNotPostponeALook(t *testing.T) {
	t.Parallel()
	p := newPacedLook()
	p.schedule(time.Now())
	first := p.due
	if p.schedule(time.Now()); p.due != first {
		t.Error("the second event has replaced the timer of the first")
	}
}
