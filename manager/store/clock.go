package store

import "time"

// Log time never runs back (see "Log time" in ordering-rules.md). So it can be ahead of the
// local clock, after an entry from a leader with a wrong clock or after the local clock
// was set back. If log time then stood still, every delay measured by it would hang.
//
// So log time advances by the monotonic clock, at 9/10 of its speed, until the local
// clock has caught up. In that time a delay lasts a ninth longer; an error of one hour
// takes ten hours.
const (
	catchUpNumerator   = 9
	catchUpDenominator = 10
)

// A logClock is the local progress of log time since an entry. It is not part of the
// replicated state: each replica has its own, and it takes effect only when a leader
// writes it into an entry.
type logClock struct {
	logged int64     // log time of the entry
	at     time.Time // local time at which the entry was applied
}

// after returns the clock for an entry with log time now. It ignores an entry that is not
// later than the time already reached. Otherwise log time would lose the delay between
// proposal and apply of each entry.
func (c logClock) after(now int64) logClock {
	if now < c.reached() {
		return c
	}
	return logClock{logged: now, at: time.Now()}
}

// reached returns the log time that has been reached since the entry, 0 without an entry.
func (c logClock) reached() int64 {
	if c.at.IsZero() {
		return 0 // no entry yet
	}
	return c.logged + int64(time.Since(c.at))/catchUpDenominator*catchUpNumerator
}

// Now returns the time for plans and for new entries: the local clock, or the advanced
// log time if that is later. It is never before log time.
func (s *Snapshot) Now() time.Time {
	now := time.Now()
	if t := max(s.clock.reached(), s.state.now); t > now.UnixNano() {
		return time.Unix(0, t)
	}
	return now
}

// Now returns Snapshot.Now of the current snapshot.
func (s *Store) Now() time.Time { return s.Snapshot().Now() }

// ClockAhead returns how far the local clock is ahead of log time, advanced since the
// last entry by the monotonic clock. It is negative if log time is ahead.
func (s *Store) ClockAhead() time.Duration {
	c := s.Snapshot().clock
	if c.at.IsZero() {
		return 0 // no entry had a time
	}
	return time.Duration(time.Now().UnixNano() - c.logged - int64(time.Since(c.at)))
}
