package wait

import (
	"math"
	"testing"
	"time"
)

func TestPausesDoubleFromTheFirstToTheLongest(t *testing.T) {
	b := Backoff{First: time.Second, Max: 5 * time.Second}
	for failures, seconds := range []time.Duration{0, 1, 2, 4, 5, 5} {
		want := seconds * time.Second
		if got := b.After(failures); got != want {
			t.Errorf("After(%d) = %v, want %v", failures, got, want)
		}
		if got, want := b.Next(want), b.After(failures+1); got != want {
			t.Errorf("Next after %d failures = %v, want %v", failures, got, want)
		}
	}
	if got := b.After(math.MaxInt); got != b.Max {
		t.Errorf("After(MaxInt) = %v, want %v", got, b.Max)
	}
	if got := b.Next(time.Millisecond); got != b.First {
		t.Errorf("Next(1ms) = %v, want %v", got, b.First)
	}
}

func TestTheLongestPauseAlsoLimitsTheFirst(t *testing.T) {
	b := Backoff{First: time.Minute, Max: time.Second}
	if got := b.After(1); got != b.Max {
		t.Errorf("After(1) = %v, want %v", got, b.Max)
	}
}
