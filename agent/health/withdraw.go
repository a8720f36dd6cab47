package health

import (
	"time"

	"github.com/skep-project/skep/internal/wait"
)

// holds has the least time for which a task stays out, from its second withdrawal on. The first withdrawal ends with the next
// success. Each change is an entry in the log of the managers and an update of all nodes, so this limits a check that passes and
// fails in turns to two changes a minute.
var holds = wait.Backoff{First: 5 * time.Second, Max: time.Minute}

// calmTime is how long a task must be available until its next withdrawal counts as the first one.
const calmTime = 5 * time.Minute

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
		d.hold = holds.Next(d.hold)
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
