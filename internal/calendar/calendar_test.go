package calendar

import (
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func mustParse(t interface{ Fatal(...any) }, times, zone string) Calendar {
	c, err := Parse(&modelv1.Schedule{Cron: times, Timezone: zone})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// TestCalendarTimes: in Berlin, the clock goes from 2:00 to 3:00 on 2026-03-29, and back from 3:00
// to 2:00 on 2026-10-25.
func TestCalendarTimes(t *testing.T) {
	t.Parallel()
	const berlin = "Europe/Berlin"
	for _, tt := range []struct{ name, times, zone, from, want string }{
		{"UTC is the default", "0 3 * * *", "", "2026-12-21T04:00:00Z", "12-22 03:00 UTC, 12-23 03:00 UTC"},
		{"a name for a day", "@daily", berlin, "2026-12-21T04:00:00Z", "12-22 00:00 CET, 12-23 00:00 CET"},
		{"names in any case, with a line end", "0 3 * * mon,Fri\r\n", berlin, "2026-12-21T04:00:00Z", "12-25 03:00 CET, 12-28 03:00 CET"},
		{"one of two day fields is enough", "0 0 24 * MON", "", "2026-12-22T00:00:00Z", "12-24 00:00 UTC, 12-28 00:00 UTC"},
		{"a skipped time runs once, later", "30 2 * * *", berlin, "2026-03-28T12:00:00Z", "03-29 03:30 CEST, 03-30 02:30 CEST"},
		{"several skipped times run once", "*/15 2 * * *", berlin, "2026-03-28T12:00:00Z", "03-29 03:00 CEST, 03-30 02:00 CEST"},
		{"a repeated time runs once", "30 2 * * *", berlin, "2026-10-24T12:00:00Z", "10-25 02:30 CEST, 10-26 02:30 CET"},
		{"the first time after the repeated hour", "0 3 * * *", berlin, "2026-10-24T12:00:00Z", "10-25 03:00 CET, 10-26 03:00 CET"},
		{"every hour stays every hour", "0 * * * *", berlin, "2026-10-24T23:30:00Z", "10-25 02:00 CEST, 10-25 02:00 CET, 10-25 03:00 CET"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			c, at := mustParse(t, tt.times, tt.zone), mustTime(t, tt.from)
			var got []string
			for range strings.Count(tt.want, ",") + 1 {
				before := at
				at = c.Next(at)
				got = append(got, at.Format("01-02 15:04 MST"))
				if latest := c.Latest(before, at); !latest.Equal(at) {
					t.Errorf("latest time until %v = %v, want the same", at, latest)
				}
			}
			if text := strings.Join(got, ", "); text != tt.want {
				t.Errorf("times = %s, want %s", text, tt.want)
			}
		})
	}
}

func mustTime(t *testing.T, text string) time.Time {
	t.Helper()
	at, err := time.Parse(time.RFC3339, text)
	if err != nil {
		t.Fatal(err)
	}
	return at
}

func TestInvalidSchedulesAreExplained(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ times, zone, want string }{
		{"", "", "want minute, hour"},
		{"0 3 * *", "", "want minute, hour"},
		{"0 3 * * * *", "", "want minute, hour"},
		{"61 3 * * *", "", "want minute, hour"},
		{"0 3 30 2 *", "", "want minute, hour"},
		{"\ufeff0 3 * * *", "", "want minute, hour"},
		{"@every 1h", "", "want times of the day"},
		{"@triggered", "", "want times of the day"},
		{"@reboot", "", "want minute, hour"},
		{"TZ=Europe/Berlin 0 3 * * *", "", "the time zone is a setting of its own"},
		{"0 3 * * *", "Europe/Bonn", "want a name such as Europe/Berlin"},
		{"0 3 * * *", "../../etc/passwd", "want a name such as Europe/Berlin"},
		{"0 3 * * *", "Local", "the managers can have different ones"},
	} {
		_, err := Parse(&modelv1.Schedule{Cron: tt.times, Timezone: tt.zone})
		if err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("schedule %q in zone %q: got error %v, want one with %q", tt.times, tt.zone, err, tt.want)
		}
	}
}

func TestZonesOfOneHostStayInStoredSchedulesOnly(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]string{"posix/Europe/Berlin": "Europe/Berlin", "right/UTC": "UTC"} {
		if c, err := Parse(&modelv1.Schedule{Cron: "@daily", Timezone: name}); err != nil || c.zone.String() != want {
			t.Errorf("%s: zone %v, %v; want %s, which every manager has", name, c.zone, err, want)
		}
	}
	for name, valid := range map[string]bool{
		"": true, "UTC": true, "Etc/GMT+1": true, "America/Port-au-Prince": true, "America/Argentina/Buenos_Aires": true, "EST5EDT": true,
		"Local": false, "localtime": false, "posixrules": false, "posix/Europe/Berlin": false, "right/UTC": false, "Europe//Berlin": false,
	} {
		if err := CheckNewZone(name); (err == nil) != valid {
			t.Errorf("%q for a new schedule: %v, want it to be valid: %t", name, err, valid)
		}
	}
}

// TestLatestAndNextAgree checks that no time is lost or found twice between two times.
func TestLatestAndNextAgree(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		c := mustParse(t, rapid.SampledFrom([]string{"0 3 * * *", "30 2 * * *", "*/15 2 * * *", "0 * * * *", "*/7 * * * *", "0 0,12 * * SUN"}).Draw(t, "times"),
			rapid.SampledFrom([]string{"UTC", "Europe/Berlin", "America/New_York", "Australia/Lord_Howe"}).Draw(t, "zone"))
		from := time.Unix(int64(rapid.IntRange(1_770_000_000, 1_800_000_000).Draw(t, "from")), int64(rapid.IntRange(0, 999_999_999).Draw(t, "nanoseconds")))
		to := from.Add(time.Duration(rapid.IntRange(0, 100_000).Draw(t, "seconds")) * time.Second)
		var want time.Time
		for at := c.Next(from); !at.After(to); at = c.Next(at) {
			want = at
		}
		if got := c.Latest(from, to); !got.Equal(want) {
			t.Errorf("latest time from %v to %v = %v, want %v", from, to, got, want)
		}
	})
}
