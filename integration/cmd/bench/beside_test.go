package main

import (
	"context"
	"slices"
	"strings"
	"testing"
)

func TestDockerRunsOnlyIfItIsNamedAndBringsTheRestOfItsTable(t *testing.T) {
	isDocker := func(s scenario) bool { return s.name == "docker" }
	for _, o := range []options{{runs: 1}, {runs: 1, short: true}} {
		if all, err := selectScenarios(o); err != nil || slices.ContainsFunc(all, isDocker) {
			t.Errorf("with %+v: %v, %v; want all but docker", o, all, err)
		}
	}
	all, err := selectScenarios(options{runs: 1, only: "docker"})
	if err != nil || !isDocker(all[0]) || len(all) != 1+len(all[0].others) {
		t.Errorf("chosen: %v, %v; want docker and its other scenarios", all, err)
	}
}

func TestTheTableBesideDockerHasRatiosAndNamesWhatDockerCannotDo(t *testing.T) {
	env := &environment{scenario: scenario{name: "docker", rows: besideRows()}, book: &results{}}
	env.recordBeside(map[string]figure{
		direct + requestRate: {value: 200, unit: perSecond}, direct + requestCPU: {value: 50, unit: "µs"}, listServices: {value: 20, unit: "ms"},
		throughVIP + requestCPU: {absent: noIPVS},
	}, map[string]figure{
		direct + requestRate: {value: 160, unit: perSecond}, direct + requestCPU: {value: 100, unit: "µs"}, listServices: {value: 10, unit: "ms"},
		throughVIP + requestCPU: {value: 120, unit: "µs"},
	})
	table := markdown(env.book.lines())
	for _, want := range []string{
		"| between containers: requests, against Docker (× as fast) | 0.8 | 0.8 | 0.8 |  | ≥ 1 | no |",
		"| service ls, against Docker (×) | 0.5 | 0.5 | 0.5 |  | ≤ 0.9 | yes |",
		"| through the service's address: CPU a request, Docker: " + noIPVS + " |  |  |  |  |  |  |",
		"| through the service's address: CPU a request, against Docker: " + noIPVS + " |  |  |  |  |  |  |",
		"| through the service's address: CPU a request, against between containers (×) | 1.2 | 1.2 | 1.2 |  | ≤ 1.1 | no |",
	} {
		if !strings.Contains(table, want) {
			t.Errorf("no row %q in:\n%s", want, table)
		}
	}
}

func TestTheScenarioStackRecordsOnlyItsOwnRows(t *testing.T) {
	all, err := selectScenarios(options{runs: 1, only: "stack"})
	if err != nil || len(all) != 1 {
		t.Fatalf("chosen: %v, %v; want only stack", all, err)
	}
	env := &environment{scenario: all[0], book: &results{}}
	env.recordBeside(map[string]figure{formed: {value: 1, unit: "s"}, deployTenAgain: {value: 0.2, unit: "s"}},
		map[string]figure{formed: {value: 3, unit: "s"}, deployTenAgain: {value: 0.08, unit: "s"}})
	table := markdown(env.book.lines())
	if want := "| " + deployTenAgain + ", against Docker (×) | 0.4 | 0.4 | 0.4 |  | ≤ 0.5 | yes |"; !strings.Contains(table, want) || strings.Contains(table, formed) {
		t.Errorf("got:\n%s\nwant the row %q, and none for %q", table, want, formed)
	}
}

func TestTheEnginesChangePlacesAndAFigureIsTheMeanOfItsTurns(t *testing.T) {
	both := rivals{{engine: docker, figures: map[string]figure{}}, {engine: skep, figures: map[string]figure{}}}
	var order []string
	err := both.inTurn(2, func(r *rival, _ context.Context) error {
		order = append(order, r.name)
		r.add(listServices, "ms", float64(len(order))) // the machine becomes slower
		return nil
	})(t.Context())
	if want := []string{"Docker", "Skep", "Skep", "Docker"}; err != nil || !slices.Equal(order, want) {
		t.Errorf("turns %q, error %v; want %q", order, err, want)
	}
	for _, r := range both {
		if got := r.figures[listServices].value; got != 2.5 {
			t.Errorf("%s: figure %v, want 2.5", r.name, got)
		}
	}
}
