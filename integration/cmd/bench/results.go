package main

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"
)

// A target is the project's goal for a figure. The zero value is no target.
type target struct {
	limit float64
	least bool // limit is a minimum, not a maximum
	set   bool // true if there is a target, because 0 is a valid limit
}

func atMost(v float64) target  { return target{limit: v, set: true} }
func atLeast(v float64) target { return target{limit: v, least: true, set: true} }

func (t target) met(v float64) bool {
	if t.least {
		return v >= t.limit
	}
	return v <= t.limit
}

func (t target) String() string {
	if t.least {
		return fmt.Sprintf("≥ %s", short(t.limit))
	}
	return fmt.Sprintf("≤ %s", short(t.limit))
}

// A row is one metric of one scenario, over all runs.
type row struct {
	scenario scenario
	metric   string
	unit     string
	bound    scaling
	values   []float64
	scaled   []float64 // values converted to the reference machine
	absent   string    // why the row has no values
}

// scaling states what limits a figure, and so how it is converted to the reference machine.
type scaling uint8

const (
	plain scaling = iota // a count, or limited by something other than the CPU
	cpu                  // CPU time, which is shorter on a faster machine
	rate                 // operations per second, limited by the CPU
)

// scale converts a figure to the reference machine.
func (s scaling) scale(v, slower float64) float64 {
	switch s {
	case cpu:
		return v / slower
	case rate:
		return v * slower
	}
	return v
}

// A results collects the rows.
type results struct {
	machine machine // result of the last probe
	// system is the kernel's share of the managers' CPU time in the last timed part.
	system float64
	rows   []*row
}

// probed is the scenario of the machine's own figures.
var probed = scenario{name: "machine"}

// startRun begins a run, whose figures are scaled with the probe m.
func (res *results) startRun(m machine) {
	res.machine, res.system = m, 0
	res.record(probed, "fdatasync of 4 KiB", "µs", plain, micros(m.sync))
	res.record(probed, "P-256 signature", "µs", plain, micros(m.sign))
	res.record(probed, "loopback stream message", "µs", plain, micros(m.stream))
	res.record(probed, "load of the last minute", "", plain, m.load)
}

func micros(d time.Duration) float64 { return float64(d.Nanoseconds()) / 1000 }

// find returns the row of a scenario and metric, or nil.
func (res *results) find(scenario, metric string) *row {
	i := slices.IndexFunc(res.rows, func(r *row) bool { return r.scenario.String() == scenario && r.metric == metric })
	if i < 0 {
		return nil
	}
	return res.rows[i]
}

// record adds the value of one run.
func (res *results) record(s scenario, metric, unit string, how scaling, v float64) {
	r := res.find(s.String(), metric)
	if r == nil {
		r = &row{scenario: s, metric: metric, unit: unit, bound: how}
		res.rows = append(res.rows, r)
	}
	r.values, r.scaled = append(r.values, v), append(r.scaled, how.scale(v, res.machine.slower(res.system)))
}

// recordAbsent adds a row that has no values, with the reason.
func (res *results) recordAbsent(s scenario, metric, why string) {
	if res.find(s.String(), metric) == nil {
		res.rows = append(res.rows, &row{scenario: s, metric: metric, absent: why})
	}
}

// Rows that are computed from others after all runs.
const (
	againstBase = ", against base"
	worstOf     = "worst "
)

// finish computes these rows for the scenarios that ran. It returns an error for
// missing or invalid figures.
func (res *results) finish(played []scenario) error {
	var owed []error
	for _, s := range played {
		for _, metric := range slices.Sorted(maps.Keys(s.rows)) {
			if of, ok := strings.CutSuffix(metric, againstBase); ok {
				res.compare(s, metric, of)
			} else if of, ok := strings.CutPrefix(metric, worstOf); ok {
				if r := res.find(s.String(), of); r != nil && len(r.values) > 0 {
					res.record(s, metric, r.unit, plain, slices.Max(r.values))
				}
			}
			if res.find(s.String(), metric) == nil {
				owed = append(owed, fmt.Errorf("%s: no figure %q", s, metric))
			}
		}
	}
	for _, r := range res.rows {
		if !r.sound() {
			owed = append(owed, fmt.Errorf("%s: %s cannot be %v", r.scenario, r.metric, r.values))
		}
	}
	slices.SortStableFunc(res.rows, func(x, y *row) int { return cmp.Compare(place(played, x), place(played, y)) })
	return errors.Join(owed...)
}

// sound reports whether a figure is valid: a time must not be negative, and a rate must
// be greater than 0.
func (r *row) sound() bool {
	return !slices.ContainsFunc(r.values, func(v float64) bool {
		return math.IsNaN(v) || math.IsInf(v, 0) || r.bound == cpu && v < 0 || r.bound == rate && v <= 0
	})
}

// place returns the position of a row's scenario among those that ran.
func place(played []scenario, r *row) int {
	return slices.IndexFunc(played, func(s scenario) bool { return s.String() == r.scenario.String() })
}

// compare divides the scenario's value of each run by its base scenario's value of the
// same run, because the machine's speed may differ between runs.
func (res *results) compare(s scenario, metric, of string) {
	own, base := res.find(s.String(), of), res.find(s.base, of)
	if own == nil || base == nil {
		return
	}
	for i := range min(len(own.values), len(base.values)) {
		if base.values[i] > 0 {
			res.record(s, metric, "×", plain, own.values[i]/base.values[i])
		}
	}
}

// short formats a number with three significant digits.
func short(v float64) string {
	switch {
	case v >= 100 || v == 0:
		return fmt.Sprintf("%.0f", v)
	case v >= 10:
		return fmt.Sprintf("%.1f", v)
	}
	return fmt.Sprintf("%.3g", v)
}
