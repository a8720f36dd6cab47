package wait

import "time"

// A Backoff describes the pauses between attempts: the first pause is First, and each
// further one is twice as long, up to Max.
//
// It has no state and uses neither the clock nor random numbers, so a planner can use it.
// A loop that must not retry together with other nodes adds its own jitter.
type Backoff struct{ First, Max time.Duration }

// Next returns the pause that follows the pause last. Pass 0 for the first pause.
func (b Backoff) Next(last time.Duration) time.Duration {
	return min(max(2*last, b.First), b.Max)
}

// After returns the pause after a number of failures in a row, and 0 without a failure.
func (b Backoff) After(failures int) (pause time.Duration) {
	for ; failures > 0 && pause < b.Max; failures-- {
		pause = b.Next(pause)
	}
	return pause
}
