package clusterspec

import (
	"fmt"
	"time"
)

// The deadline of a drain is the time for which the running tasks that must leave a node wait for their successors.
const (
	// WaitingDrainDeadline is the deadline of ctl and the web page, which show the progress. Other clients get that of the
	// cluster's settings.
	WaitingDrainDeadline = 2 * time.Minute
	// MaxDrainDeadline limits a deadline. Managers and ctl refuse a longer one.
	MaxDrainDeadline = 7 * 24 * time.Hour
	// NoDrainDeadline, like each negative value, lets the tasks wait for ever.
	NoDrainDeadline time.Duration = -1
)

// ParseDrainDeadline parses a duration or "never".
func ParseDrainDeadline(text string) (time.Duration, error) {
	if text == "never" {
		return NoDrainDeadline, nil
	}
	d, err := time.ParseDuration(text)
	if err != nil || d < 0 || d > MaxDrainDeadline {
		return 0, fmt.Errorf(`want a duration from 0 to %v such as "90s", or never`, MaxDrainDeadline)
	}
	return d, nil
}

// FormatDrainDeadline is the inverse of ParseDrainDeadline.
func FormatDrainDeadline(d time.Duration) string {
	if d < 0 {
		return "never"
	}
	return d.String()
}
