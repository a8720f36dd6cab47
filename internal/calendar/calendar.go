// Package calendar parses the schedule of a job and finds its times.
//
// Package manager/orchestrate starts the runs. The caller passes every time.
package calendar

import (
	"fmt"
	"strings"
	"time"

	cron "github.com/netresearch/go-cron"

	"github.com/skep-project/skep/internal/lazy"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Calendar contains the times of a schedule. If a change of the clock skips a time, the
// calendar contains it once, shifted by the length of the change. If a change repeats a time, the
// calendar contains the first one. Schedules for every hour or more often also run in the
// repeated hour.
type Calendar struct {
	spec *cron.SpecSchedule
	zone *time.Location
}

// calendarParser accepts the syntax of crontab(5): the days match if the day of the month or the
// day of the week does, unless one of them is "*".
var calendarParser = cron.MustNewParser(cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow |
	cron.Descriptor | cron.DowOrDom | cron.StepWildcard | cron.StrictDays)

// Parse returns the calendar of s.
func Parse(s *modelv1.Schedule) (Calendar, error) {
	zone, err := loadZone(s.GetTimezone())
	if err != nil {
		return Calendar{}, err
	}
	text := strings.TrimSpace(s.GetCron())
	if strings.HasPrefix(text, "@") {
		text = strings.ToLower(text)
	}
	if strings.Contains(text, "=") {
		return Calendar{}, fmt.Errorf("%q: the time zone is a setting of its own", s.GetCron())
	}
	parsed, err := calendarParser.Parse(text)
	if err != nil {
		return Calendar{}, fmt.Errorf(`%q: %w; want minute, hour, day of month, month and day of week, such as "0 3 * * *", or a name such as @daily`, s.GetCron(), err)
	}
	spec, ok := parsed.(*cron.SpecSchedule)
	if !ok {
		return Calendar{}, fmt.Errorf(`%q: want times of the day, such as "*/10 * * * *" for every 10 minutes`, s.GetCron())
	}
	spec.Location = zone
	c := Calendar{spec, zone}
	return c, nil
}

// sharedZone matches the names of the time zone database, which this program contains. Hosts have more files beside
// them, such as localtime and posix/Europe/Berlin.
var sharedZone = lazy.Regexp(`^[A-Z][\w+-]*(/[A-Z][\w+-]*)*$`)

// CheckNewZone returns an error for a time zone that only some hosts have, or that differs between them. Parse accepts
// it, because stored schedules can have one.
func CheckNewZone(name string) error {
	if name != "" && (name == "Local" || !sharedZone().MatchString(name)) {
		return fmt.Errorf("time zone %q: the managers can have different ones; want a name such as Europe/Berlin", name)
	}
	return nil
}

// loadZone returns the time zone with the name, UTC for "". The directories posix and right of some hosts repeat the
// database, so their zones need no files.
func loadZone(name string) (*time.Location, error) {
	if name == "Local" {
		return nil, CheckNewZone(name)
	}
	zone, err := time.LoadLocation(strings.TrimPrefix(strings.TrimPrefix(name, "posix/"), "right/"))
	if err != nil {
		return nil, fmt.Errorf("time zone %q: unknown; want a name such as Europe/Berlin", name)
	}
	return zone, nil
}

// Next returns the first time after t, or the zero time after the last one.
func (c Calendar) Next(t time.Time) time.Time {
	for t = c.spec.Next(t.In(c.zone)); !t.IsZero() && c.repeats(t); {
		t = c.spec.Next(t)
	}
	return t
}

// Latest returns the last time that is after from and not after to, or the zero time if there is
// none.
func (c Calendar) Latest(from, to time.Time) time.Time {
	// Prev searches before a whole second.
	t := c.spec.Prev(to.In(c.zone).Truncate(time.Second).Add(time.Second))
	for !t.IsZero() && c.repeats(t) {
		t = c.spec.Prev(t)
	}
	if !t.After(from) {
		return time.Time{}
	}
	return t
}

// repeats reports whether the clock showed the same time before it was set back, and the schedule
// runs at fixed times. A schedule that also matches the time before or after the repeated period
// runs regularly, and must not pause in that period.
func (c Calendar) repeats(t time.Time) bool {
	change, _ := t.ZoneBounds()
	if change.IsZero() {
		return false
	}
	_, before := change.Add(-time.Second).Zone()
	_, after := t.Zone()
	repeated := time.Duration(before-after) * time.Second
	if repeated <= 0 || !t.Before(change.Add(repeated)) {
		return false
	}
	clock := time.Date(t.Year(), t.Month(), t.Day(), t.Hour(), t.Minute(), t.Second(), 0, time.UTC)
	return !c.matches(clock.Add(-repeated)) && !c.matches(clock.Add(repeated))
}

// matches reports whether the schedule contains t on a clock that never changes.
func (c Calendar) matches(t time.Time) bool {
	spec := *c.spec
	spec.Location = time.UTC
	return spec.Next(t.Add(-time.Second)).Equal(t)
}
