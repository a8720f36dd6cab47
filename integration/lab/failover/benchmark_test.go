//go:build lab

package failover

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// Lines in the log of a new primary. With strict synchronous replication, commits succeed only after the second one.
const promoted, hasStandby = "received promote request", "is now a synchronous standby"

// BenchmarkPostgreSQL reports the longest time without a confirmed write for a client on one of the other two hosts, in seconds.
// Each iteration is one trial, so give their number with -benchtime, as in 3x.
//
// If the primary changes, the median trial is also split into three parts: until Patroni promotes a standby, from then until the
// third member follows the new primary, and from then until the client writes again. The last part is that of HAProxy, the
// client and Skep's network.
func BenchmarkPostgreSQL(b *testing.B) {
	p := newPostgres(b)
	stage := p.Stage
	for _, e := range []struct {
		name     string
		run      func()
		promotes bool
	}{
		{"lost", func() { p.losePower(primary) }, true},
		{"cut-off", p.isolatePrimary, true},
		{"drain", func() { p.maintain(primary) }, true},
		{"silent-daemon", p.silencePrimary, false},
	} {
		b.Run(e.name, func(b *testing.B) {
			p.Stage = stage.In(b)
			var trials []trial
			for b.Loop() {
				t := trial{pause: p.try(p, e.run)}
				if e.promotes {
					t.promoted = p.firstLogLine(promoted, t.pause.from)
					t.hasStandby = p.firstLogLine(hasStandby, t.promoted)
				}
				trials = append(trials, t)
			}
			report(b, trials)
		})
	}
}

// A trial is one pause, with the times of the log lines in it. These are zero if the primary has not changed.
type trial struct {
	pause                span
	promoted, hasStandby time.Time
}

func report(b *testing.B, trials []trial) {
	b.Helper()
	slices.SortFunc(trials, func(x, y trial) int { return int(x.pause.length() - y.pause.length()) })
	median := trials[len(trials)/2]
	b.ReportMetric(0, "ns/op") // hides the duration of a trial
	b.ReportMetric(median.pause.length().Seconds(), "median-s")
	b.ReportMetric(trials[len(trials)-1].pause.length().Seconds(), "max-s")
	if !median.promoted.IsZero() {
		b.ReportMetric(median.promoted.Sub(median.pause.from).Seconds(), "until-promotion-s")
		b.ReportMetric(median.hasStandby.Sub(median.promoted).Seconds(), "until-standby-s")
		b.ReportMetric(median.pause.to.Sub(median.hasStandby).Seconds(), "until-write-s")
	}
}

// firstLogLine returns the time of the first line with a text that a member has logged since a time.
func (p *postgres) firstLogLine(text string, since time.Time) time.Time {
	p.Helper()
	line := p.do("ctl service logs -t --since " + since.Format(time.RFC3339Nano) + " pg_db 2>&1 | grep -F '" + text + "' | sort | head -1 | grep .")
	at, err := time.Parse(time.RFC3339Nano, strings.Fields(line)[0])
	p.check(err)
	return at
}
