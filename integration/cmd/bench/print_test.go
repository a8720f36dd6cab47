package main

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestARunReplacesOnlyItsOwnScenarios(t *testing.T) {
	machine := func(load float64) line { return line{Scenario: probed.name, Median: load} }
	roll, deploy := line{Scenario: "roll ×1000"}, line{Scenario: "deploy ×10000", Median: 2}
	stored := []line{machine(1), {Scenario: "gone"}, {Scenario: "deploy ×10"}, machine(2), roll}
	got := merge(stored, []line{machine(3), deploy})
	if want := []line{machine(2), roll, machine(3), deploy}; !slices.Equal(got, want) {
		t.Errorf("merged %v, want %v", got, want)
	}
}

func TestThePublishedTableMatchesTheStoredFigures(t *testing.T) {
	dir, published := t.TempDir(), map[string][]byte{}
	for _, name := range []string{"benchmarks.md", "benchmarks.jsonl"} {
		text, err := os.ReadFile(filepath.Join("../../../docs/dev", name))
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, name), text, 0o600); err != nil {
			t.Fatal(err)
		}
		published[name] = text
	}
	if err := fillFile(filepath.Join(dir, "benchmarks.md"), strings.NewReader("")); err != nil {
		t.Fatal(err)
	}
	for name, want := range published {
		if got, err := os.ReadFile(filepath.Join(dir, name)); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s is not current (%v); run: bin/bench -fill docs/dev/benchmarks.md </dev/null", name, err)
		}
	}
}

func TestEachMissedTargetIsPublishedWithItsBound(t *testing.T) {
	const page = "../../../docs/dev/benchmarks.md"
	text, textErr := os.ReadFile(page)
	figures, figuresErr := os.ReadFile(figuresFile(page))
	all, err := readLines(bytes.NewReader(figures))
	if err := errors.Join(textErr, figuresErr, err); err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(text), "\n## Missed targets\n")
	section, _, _ = strings.Cut(section, "\n## ")
	rows := strings.Split(section, "\n")
	for _, l := range all {
		explains := func(row string) bool {
			return strings.HasPrefix(row, "| `"+l.scenarioName()+"` |") && strings.Contains(row, l.Metric)
		}
		if l.OK != nil && !*l.OK && !slices.ContainsFunc(rows, explains) {
			t.Errorf(`%s: %q misses its target, and has no row under "Missed targets" in benchmarks.md`, l.Scenario, l.Metric)
		}
	}
}
