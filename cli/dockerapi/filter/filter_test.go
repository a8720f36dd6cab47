package filter_test

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/cli/dockerapi/filter"
)

var now = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

func TestPruneSelectsWhatMatchesAllFilters(t *testing.T) {
	t.Parallel()
	labels := map[string]string{"tier": "web", "keep": ""}
	created := now.Add(-time.Hour).UnixNano()
	for _, tt := range []struct {
		filters string
		want    bool
	}{
		{"", true},
		{"label=tier", true},
		{"label=tier=web", true},
		{"label=tier=db", false},
		{"label=tier label=other", false},
		{"label!=other", true},
		{"label!=tier=db", true},
		{"label!=keep", false},
		{"label!=other label!=keep", false},
		{"until=30m", true},
		{"until=1h", true},
		{"until=2h", false},
		{"until=2026-03-01T11:30", true},
		{"until=2026-03-01", false},
		{"label=tier until=2h", false},
		{"label=tier label!=other until=30m", true},
	} {
		p, err := filter.NewPrune(valuesOf(tt.filters), now)
		if got := p.Matches(labels, created); err != nil || got != tt.want {
			t.Errorf("%s: selected %v, error %v; want %v", tt.filters, got, err, tt.want)
		}
	}
}

func TestPruneRefusesFiltersThatSelectTooMuch(t *testing.T) {
	t.Parallel()
	for filters, want := range map[string]string{
		"label!=":            `filter label "": want KEY or KEY=VALUE`,
		"label!==x":          `filter label "=x": want KEY or KEY=VALUE`,
		"label=":             `filter label "": want KEY or KEY=VALUE`,
		"until=":             `filter until "": want a time (2026-03-01T12:00:00), a duration before now (10m) or Unix seconds`,
		"until=yesterday":    `filter until "yesterday": want a time`,
		"until=1h until=24h": "filter until: want one time",
	} {
		if _, err := filter.NewPrune(valuesOf(filters), now); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%s: error %v, want %q", filters, err, want)
		}
	}
}

func TestANameMatchesDockersPatterns(t *testing.T) {
	t.Parallel()
	for pattern, want := range map[string]string{"": "front front_db shop_front", "front": "front front_db shop_front", "^front": "front front_db", "^front$": "front", "^shop_.*": "shop_front", "back": ""} {
		var values, got []string
		if pattern != "" {
			values = []string{"other", pattern}
		}
		names, err := filter.NewNames(values)
		for _, name := range []string{"front", "front_db", "shop_front"} {
			if names.Match(name) {
				got = append(got, name)
			}
		}
		if strings.Join(got, " ") != want || err != nil {
			t.Errorf("%q matches %q, %v; want %q", pattern, got, err, want)
		}
	}
	if _, err := filter.NewNames([]string{"web["}); err == nil {
		t.Error("an invalid pattern has no error")
	}
}

// valuesOf returns the values of filters, separated by spaces, by key.
func valuesOf(filters string) map[string][]string {
	values := map[string][]string{}
	for text := range strings.FieldsSeq(filters) {
		key, value, _ := strings.Cut(text, "=")
		values[key] = append(values[key], value)
	}
	return values
}

func TestParseTimeAcceptsDockersFormats(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]time.Time{
		"2026-03-01Z":                    now.Add(-12 * time.Hour),
		"2026-03-01+01:00":               now.Add(-13 * time.Hour),
		"2026-03-01T13+01:00":            now,
		"2026-03-01T12:30Z":              now.Add(30 * time.Minute),
		"2026-03-01T12:00:00.5":          now.Add(time.Second / 2),
		"2026-03-01T12:00:00.000000001Z": now.Add(1),
		"1772366400":                     now,
		"1h30m":                          now.Add(-90 * time.Minute),
	} {
		if got, err := filter.ParseTime(text, now); err != nil || got != want.UnixNano() {
			t.Errorf("%s: %v, %v; want %v", text, time.Unix(0, got).UTC(), err, want)
		}
	}
}

// FuzzParseTime checks that every accepted time is one that requests can contain, where 0 means none.
func FuzzParseTime(f *testing.F) {
	for _, s := range []string{"10m", "-10m", "2026-03-01T12:00:00Z", "2026-03-01+01:00", "1772366400.25", "0", "NaN", "1e9"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		if at, err := filter.ParseTime(s, now); err == nil && at < 1 {
			t.Errorf("ParseTime(%q) = %d, want at least 1", s, at)
		}
	})
}
