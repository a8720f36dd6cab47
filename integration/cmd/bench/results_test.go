package main

import (
	"bytes"
	"encoding/json"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"
)

// twiceAsSlow is a machine with half the CPU speed of the reference.
var twiceAsSlow = machine{sign: 2 * reference.sign, stream: reference.stream}

// lineOf returns the line of a metric. It fails the test if there is none.
func lineOf(t *testing.T, res *results, metric string) line {
	t.Helper()
	all := res.lines()
	i := slices.IndexFunc(all, func(l line) bool { return l.Metric == metric })
	if i < 0 {
		t.Fatalf("no line %q", metric)
	}
	return all[i]
}

// TestTargetsApplyToScaledFigures checks that a CPU-bound figure is compared with its target
// after scaling, with the probe and the kernel's share of its own run, and is printed unscaled.
func TestTargetsApplyToScaledFigures(t *testing.T) {
	s := scenario{name: "s", rows: map[string]target{"took": atMost(1), "rate": atLeast(100), "bytes": atMost(10)}}
	res := &results{}
	res.startRun(twiceAsSlow)
	res.system = 0.5 // the kernel is as fast as the reference's, so 1.5 times as slow in all
	res.record(s, "took", "s", cpu, 1.125)
	res.record(s, "rate", perSecond, rate, 80)
	res.record(s, "bytes", "B", plain, 11)
	for metric, want := range map[string]struct {
		shown, scaled float64
		ok            bool
	}{"took": {1.125, 0.75, true}, "rate": {80, 120, true}, "bytes": {11, 0, false}} {
		l := lineOf(t, res, metric)
		if l.Median != want.shown || *l.OK != want.ok {
			t.Errorf("%s: %v, ok %v; want %+v", metric, l.Median, *l.OK, want)
		}
		if want.scaled != 0 && lineOf(t, res, metric+scaledTo).Median != want.scaled {
			t.Errorf("%s is scaled to %v, want %v", metric, lineOf(t, res, metric+scaledTo).Median, want.scaled)
		}
	}
	res.startRun(reference)
	res.record(s, "took", "s", cpu, 1.2)
	if l := lineOf(t, res, "took"+scaledTo); l.Min != 0.75 || l.Max != 1.2 {
		t.Errorf("the second run is scaled with the probe of the first one: %+v", l)
	}
}

// TestScaleByCPUAndKernelShare checks that figures are scaled by the speed of the CPU
// and of the kernel, according to the share of each.
func TestScaleByCPUAndKernelShare(t *testing.T) {
	on := machine{sign: 2 * reference.sign, stream: reference.stream / 4}
	for system, want := range map[float64]float64{0: 2, 1: 0.25, 0.5: 1.125} {
		if got := on.slower(system); got != want {
			t.Errorf("with a kernel share of %v the machine is %v times slower, want %v", system, got, want)
		}
	}
}

// TestTimedPartSetsKernelShare uses this process as the manager. The usage before is below 0 by
// hours, so the process's own CPU time does not matter.
func TestTimedPartSetsKernelShare(t *testing.T) {
	self := &process{cmd: &exec.Cmd{Process: &os.Process{Pid: os.Getpid()}}}
	env := &environment{swarm: &swarm{managers: []*process{self}}, book: &results{}}
	if _, err := env.since([]usage{{cpu: -4 * time.Hour, system: -time.Hour}}); err != nil {
		t.Fatal(err)
	}
	if got := env.book.system; got < 0.24 || got > 0.26 {
		t.Errorf("the kernel's share is %v, want 0.25", got)
	}
}

// TestServicesHaveTheShippedMonitoringTime checks that updates are measured with ctl's default.
func TestServicesHaveTheShippedMonitoringTime(t *testing.T) {
	if got, want := time.Duration(spec("x", 1).GetUpdate().GetMonitor()), 5*time.Second; got != want {
		t.Errorf("a new task is monitored for %v, want %v", got, want)
	}
}

func TestProfileNames(t *testing.T) {
	for part, want := range map[int]string{1: "/p/idle-m1.pprof", 2: "/p/idle-m1-part2.pprof"} {
		if got := partOf("/p/idle-m1.pprof", part); got != want {
			t.Errorf("part %d: %s, want %s", part, got, want)
		}
	}
}

// TestFinishComputesRows checks that rows are compared run by run, that the worst value is one of
// them, and that missing and invalid figures are reported.
func TestFinishComputesRows(t *testing.T) {
	base := scenario{name: "base", rows: map[string]target{"took": none}}
	s := scenario{name: "s", base: base.String(), rows: map[string]target{
		"took": none, "took" + againstBase: atMost(2), worstOf + "took": atMost(5), "never": none}}
	res := &results{}
	res.startRun(reference)
	for _, v := range [][2]float64{{1, 3}, {4, 4}, {2, 2}} {
		res.record(base, "took", "s", cpu, v[0])
		res.record(s, "took", "s", cpu, v[1])
	}
	res.record(s, "calls", perSecond, rate, 0)
	err := res.finish([]scenario{base, s})
	if err == nil || !strings.Contains(err.Error(), `no figure "never"`) || !strings.Contains(err.Error(), "calls cannot be [0]") {
		t.Errorf("conclude returned %v, want errors for never and calls", err)
	}
	if l := lineOf(t, res, "took"+againstBase); l.Min != 1 || l.Median != 1 || l.Max != 3 || !*l.OK {
		t.Errorf("against base: %+v", l)
	}
	if l := lineOf(t, res, worstOf+"took"); l.Median != 4 || !*l.OK {
		t.Errorf("worst: %+v", l)
	}
}

// TestJSONOutputFillsADocument checks the fields of the JSON output, and that this output
// can fill a document repeatedly.
func TestJSONOutputFillsADocument(t *testing.T) {
	s := scenario{name: "deploy", managers: 1, agents: 100, replicas: 10_000, kind: lightAgents, rows: map[string]target{"all running": atMost(0.5)}}
	res := &results{}
	res.startRun(twiceAsSlow)
	res.record(s, "all running", "s", cpu, 1.5)
	var out bytes.Buffer
	if err := print(&out, "json", res.lines()); err != nil {
		t.Fatal(err)
	}
	first, _, _ := strings.Cut(out.String(), "\n")
	var fields map[string]any
	if err := json.Unmarshal([]byte(first), &fields); err != nil {
		t.Fatal(err)
	}
	want := []string{"agents", "kind", "managers", "max", "median", "metric", "min", "ok", "scenario", "target", "unit"}
	if got := slices.Sorted(maps.Keys(fields)); !slices.Equal(got, want) {
		t.Errorf("fields %v, want %v", got, want)
	}
	all, err := readLines(&out)
	if err != nil {
		t.Fatal(err)
	}
	text := "above\n" + tableBegins + "| deploy ×10000 | 1 | 100 light | all running (s) | old |\n" + tableEnds + "below\n"
	for range 2 {
		if text, err = fill(text, all); err != nil {
			t.Fatal(err)
		}
	}
	row := "| deploy ×10000 | 1 | 100 light | all running (s) | 1.5 | 1.5 | 1.5 | 0.75 | ≤ 0.5 | no |\n"
	if !strings.Contains(text, row) || strings.Contains(text, "old") || !strings.HasPrefix(text, "above\n") || !strings.HasSuffix(text, "below\n") {
		t.Errorf("filled:\n%s", text)
	}
	if _, err := fill(text, nil); err == nil {
		t.Error("fill accepted a row without figures")
	}
	if _, err := fill("no table", all); err == nil {
		t.Error("fill accepted a document without a table")
	}
}

// TestSelectScenarios checks that every compared scenario follows its base. The short form runs
// all scenarios that need neither lab hosts nor another version, at a smaller size and without targets.
func TestSelectScenarios(t *testing.T) {
	all, err := selectScenarios(options{only: "witness", runs: 3})
	if err != nil || len(all) != 2 || all[0].String() != all[1].base {
		t.Fatalf("chosen: %v, %v", all, err)
	}
	short, err := selectScenarios(options{short: true, runs: 1})
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names(func(s scenario) bool { return s.kind != labHosts && !s.needsBase }) {
		if !slices.ContainsFunc(short, func(s scenario) bool { return s.name == name }) {
			t.Errorf("the short form omits %s", name)
		}
	}
	for _, s := range short {
		for metric, goal := range s.rows {
			if goal != none {
				t.Errorf("%s: %s has the target %v in the short form, want none", s, metric, goal)
			}
		}
		if s.kind == labHosts || s.base != "" && !slices.ContainsFunc(short, func(x scenario) bool { return x.String() == s.base }) {
			t.Errorf("the short form runs %s with base %q", s, s.base)
		}
	}
	if _, err := selectScenarios(options{only: "nonsense"}); err == nil {
		t.Error("chosen accepted an unknown scenario")
	}
}

func TestThreeRunsLoseTheLeaderTwentyTimesAndNameTheMachine(t *testing.T) {
	if got := paces(options{runs: 3}).trials * 3; got < 20 {
		t.Errorf("the runs lose the leader %d times, want at least 20", got)
	}
	if m := (machine{sync: time.Millisecond}); !strings.Contains(m.String(), "fdatasync 1ms") {
		t.Errorf("the machine is printed as %v, want its fdatasync time", m)
	}
}
