// Package wait pauses a goroutine, wakes one that waits, and computes the pauses between attempts.
//
// It covers the plain cases. A wait for further events has its own select statement.
package wait

import (
	"context"
	"time"
)

// Sleep waits for d. It returns false if ctx ends first.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// Notify wakes the goroutine that receives from c, which must have capacity 1. It never
// blocks: one value in c covers all notifications until the goroutine receives it.
func Notify(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
