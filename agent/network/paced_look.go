package network

import "time"

const (
	// settleTime is the least time between an event and its look. One look then covers all events of a transaction, and the quick
	// steps of a firewall's script.
	settleTime = 50 * time.Millisecond
	// lookBurst is how much time the looks of one kind can take without a further delay. It is enough for several reloads in a row.
	lookBurst = time.Second
	// lookShare limits the looks after that burst to one in lookShare parts of the time. Further events wait, but at most for
	// hostCheckInterval.
	lookShare = 50
)

// A pacedLook decides when events cause a look at the kernel. It keeps the daemon from using much CPU time for a program that changes
// rules all the time, and from a busy fight with a program that undoes each repair.
type pacedLook struct {
	events chan struct{}    // capacity 1
	due    <-chan time.Time // nil: no look is scheduled
	began  time.Time        // of the current look; zero: there is none
	// paidOff is when the past looks will have used no more than their share of the time.
	paidOff time.Time
}

func newPacedLook() pacedLook { return pacedLook{events: make(chan struct{}, 1)} }

// schedule makes due fire for an event. Further events do not postpone the look.
func (p *pacedLook) schedule(now time.Time) {
	if p.due == nil {
		p.due = time.After(p.delay(now))
	}
}

// delay returns the time from an event to its look.
func (p *pacedLook) delay(now time.Time) time.Duration {
	return max(settleTime, p.paidOff.Sub(now.Add(lookShare*lookBurst)))
}

// beginLook must follow when due has fired.
func (p *pacedLook) beginLook(now time.Time) { p.due, p.began = nil, now }

// endLook counts the time of the current look, if there is one.
func (p *pacedLook) endLook(now time.Time) {
	if p.began.IsZero() {
		return
	}
	debt := lookShare * now.Sub(p.began)
	if p.paidOff.After(now) {
		debt += p.paidOff.Sub(now)
	}
	p.began, p.paidOff = time.Time{}, now.Add(min(debt, lookShare*lookBurst+hostCheckInterval))
}
