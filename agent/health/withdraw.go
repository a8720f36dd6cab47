package health

import "time"

// A task that is withdrawn again and again stays out longer each time. Each change is an entry in the log of the managers and an
// update of all nodes, so this limits a check that passes and fails in turns to two changes a minute.
const (
	// minHold is the time for which the second withdrawal lasts at least. The first one ends with the next success.
	minHold = 5 * time.Second
	// maxHold ends the doubling of that time.
	maxHold = time.Minute
	// calmTime is how long a task must be available until its next withdrawal counts as the first one.
	calmTime = 5 * time.Minute
)

// A damper decides when a withdrawn task may return. It is not stored, so a new agent begins with the zero value.
type damper struct {
	hold time.Duration
	// returnedAt is the time of the last return, and notBefore the earliest time of the next one.
	returnedAt, notBefore time.Time
}

// withdraw records a withdrawal.
func (d *damper) withdraw(now time.Time) {
	if d.returnedAt.IsZero() || now.Sub(d.returnedAt) >= calmTime {
		d.hold = 0
	} else {
		d.hold = min(max(2*d.hold, minHold), maxHold)
	}
	d.notBefore = now.Add(d.hold)
}

// tryReturn reports whether the task may return after a success, and records the return.
func (d *damper) tryReturn(now time.Time) bool {
	if now.Before(d.notBefore) {
		return false
	}
	d.returnedAt = now
	return true
}
