package filter

import (
	"errors"
	"strconv"
	"time"
)

// layouts are the accepted time formats. Times without a zone are local.
var layouts = []string{
	time.RFC3339Nano, "2006-01-02T15:04:05.999999999", "2006-01-02T15:04", "2006-01-02T15", "2006-01-02",
	"2006-01-02T15:04Z07:00", "2006-01-02T15Z07:00", "2006-01-02Z07:00",
}

// ParseTime parses a time ("2026-03-01T12:00:00Z" or Unix seconds) or a duration before now ("10m") to Unix
// nanoseconds, at least 1. A negative duration ("-10m") is in the future.
func ParseTime(text string, now time.Time) (int64, error) {
	if d, err := time.ParseDuration(text); err == nil && text != "0" {
		return nanoseconds(now.Add(-d))
	}
	for _, layout := range layouts {
		if t, err := time.ParseInLocation(layout, text, now.Location()); err == nil {
			return nanoseconds(t)
		}
	}
	if seconds, err := strconv.ParseFloat(text, 64); err == nil && seconds >= 0 && seconds < maxSeconds {
		whole := int64(seconds)
		return nanoseconds(time.Unix(whole, int64((seconds-float64(whole))*1e9)))
	}
	return 0, errors.New("want a time (2026-03-01T12:00:00), a duration before now (10m) or Unix seconds")
}

// maxSeconds is the largest Unix time in seconds whose nanoseconds fit into an int64.
const maxSeconds = 9e9

func nanoseconds(t time.Time) (int64, error) {
	if t.Unix() >= maxSeconds || t.Unix() < 0 {
		return 0, errors.New("want a time between 1970 and 2255")
	}
	return max(1, t.UnixNano()), nil
}
