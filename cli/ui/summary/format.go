package summary

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/skep-project/skep/cli/formatter"
)

const day = 24 * time.Hour

// Number formats a number with groups of three digits: "10,017".
func Number(n int) string {
	digits := strconv.Itoa(n)
	for at := len(digits) - 3; at > 0; at -= 3 {
		digits = digits[:at] + "," + digits[at:]
	}
	return digits
}

// Count formats a number of things: "1 node", "1,200 nodes".
func Count(n int, thing string) string { return Number(n) + " " + Verb(n, thing, thing+"s") }

// Verb returns one if n is 1, and otherwise many.
func Verb(n int, one, many string) string {
	if n == 1 {
		return one
	}
	return many
}

// maxListed limits the names in a List.
const maxListed = 3

// List joins names: "a, b and c". It counts those beyond the first ones: "a, b, c and 7 more".
func List(names []string) string {
	switch n := len(names); {
	case n <= 1:
		return strings.Join(names, "")
	case n <= maxListed+1:
		return strings.Join(names[:n-1], ", ") + " and " + names[n-1]
	}
	return fmt.Sprintf("%s and %s more", strings.Join(names[:maxListed], ", "), Number(len(names)-maxListed))
}

// Names returns the name of each element.
func Names[T any](list []T, name func(T) string) []string {
	names := make([]string, len(list))
	for i, v := range list {
		names[i] = name(v)
	}
	return names
}

// Age formats a duration in steps, so that a live page seldom changes: "20 s", "5 min", "3 weeks".
func Age(d time.Duration) string {
	switch {
	case d < 10*time.Second:
		return fmt.Sprintf("%d s", d/time.Second)
	case d < time.Minute:
		return fmt.Sprintf("%d s", d.Truncate(10*time.Second)/time.Second)
	case d < time.Hour:
		return fmt.Sprintf("%d min", d/time.Minute)
	case d < 2*day:
		return fmt.Sprintf("%d h", d/time.Hour)
	case d < 14*day:
		return Count(int(d/day), "day")
	}
	return Count(int(d/(7*day)), "week")
}

// Seconds formats a measured duration: "11.4 s".
func Seconds(d time.Duration) string { return fmt.Sprintf("%.1f s", d.Seconds()) }

// Clock formats the time of day in UTC, from Unix nanoseconds: "02:14:07".
func Clock(at int64) string { return time.Unix(0, at).UTC().Format(time.TimeOnly) }

// Minute formats the time of day in UTC without its seconds.
func Minute(at int64) string { return Clock(at)[:len("15:04")] }

// Bytes formats a size with two or three digits: "420 MB", "6.1 GB". For 0 it returns "".
func Bytes(n uint64) string {
	if n == 0 {
		return ""
	}
	size, units := float64(n)/1e3, []string{"kB", "MB", "GB", "TB", "PB"}
	for size >= 999.5 && len(units) > 1 {
		size, units = size/1e3, units[1:]
	}
	if size < 9.95 {
		return fmt.Sprintf("%.1f %s", size, units[0])
	}
	return fmt.Sprintf("%.0f %s", size, units[0])
}

// Version returns the tag of an image, or the beginning of its digest if it has none.
func Version(image string) string {
	name, digest, _ := strings.Cut(image, "@")
	if at := strings.LastIndexAny(name, ":/"); at >= 0 && name[at] == ':' {
		return name[at+1:]
	}
	return formatter.Short(strings.TrimPrefix(digest, "sha256:"))
}

// sentences joins those that are not empty.
func sentences(all ...string) string {
	return strings.Join(strings.Fields(strings.Join(all, " ")), " ")
}

// period ends a text with a period.
func period(text string) string { return strings.TrimRight(text, ". ") + "." }
