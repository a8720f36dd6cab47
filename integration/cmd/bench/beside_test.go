package main

import (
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
