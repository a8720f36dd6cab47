package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
)

// The table lists the slowest tests, and each further one that takes too long.
const (
	slowest = 5
	tooLong = 2 * time.Minute
)

// A phase is one target of the Makefile.
type phase struct {
	name                string
	seconds, cpuSeconds int
}

// readPhases returns the phases in the order in which they ended. There are none if a build has failed before the first.
func readPhases(dir fs.FS) ([]phase, error) {
	data, err := fs.ReadFile(dir, "phases")
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var all []phase
	for line := range strings.Lines(string(data)) {
		name, times, _ := strings.Cut(line, "\t")
		p := phase{name: name}
		if _, err := fmt.Sscan(times, &p.seconds, &p.cpuSeconds); err != nil {
			return nil, fmt.Errorf("phases: line %q: want a name, seconds and CPU seconds, with tabs between them", line)
		}
		all = append(all, p)
	}
	return all, nil
}

// checkPhases returns an error if a phase has failed. "make ci" runs in two steps, and its second step must not pass after a
// failure in the first one.
func checkPhases(phases []phase) error {
	for _, p := range phases {
		if name, hasFailed := strings.CutSuffix(p.name, " (FAILED)"); hasFailed {
			return fmt.Errorf("the phase %q has failed", name)
		}
	}
	return nil
}

// write prints the table.
func write(w io.Writer, phases []phase, r results, seconds int) error {
	table := tabwriter.NewWriter(w, 0, 0, 3, ' ', 0)
	fmt.Fprintln(table, "\nPHASE\tSECONDS\tCPU SECONDS")
	for _, p := range phases {
		fmt.Fprintf(table, "%s\t%d\t%d\n", p.name, p.seconds, p.cpuSeconds)
	}
	tests := slices.SortedFunc(maps.Keys(r.took), func(a, b test) int {
		return cmp.Or(cmp.Compare(r.took[b], r.took[a]), strings.Compare(a.String(), b.String()))
	})
	if len(tests) > 0 {
		fmt.Fprintln(table, "\nSLOWEST TESTS\tSECONDS\tPACKAGE")
	}
	for i, t := range tests {
		if i < slowest || r.took[t] > tooLong {
			fmt.Fprintf(table, "%s\t%.1f\t%s\n", t.name, r.took[t].Seconds(), t.pkg)
		}
	}
	count := map[outcome]int{}
	for _, o := range r.outcomes {
		count[o]++
	}
	fmt.Fprintf(table, "\nThis run took %d s. The results of %d of %d packages are from a former run of the same code.\n", seconds, r.reused, r.packages)
	fmt.Fprintf(table, "%d passed, %d failed, %d skipped\n", count[passed], count[failed], count[skipped])
	return table.Flush()
}
