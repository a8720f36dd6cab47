package main

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

const exceptionsFile = "tools/dependency-exceptions.txt"

// A finding is a newer patch version or a reachable vulnerability of a module.
type finding struct {
	module string
	id     string // the newer version, or an ID such as GO-2026-0001
}

func (f finding) isVulnerability() bool { return strings.HasPrefix(f.id, "GO-") }

// An exception excuses exactly one finding, so the next version of the module needs a new decision.
type exception struct {
	finding
	reason string
	used   bool
}

func indexOf(exceptions []exception, f finding) int {
	return slices.IndexFunc(exceptions, func(e exception) bool { return e.finding == f })
}

func readExceptions(root string) ([]exception, error) {
	text, err := os.ReadFile(filepath.Join(root, exceptionsFile))
	if err != nil {
		return nil, err
	}
	var all []exception
	for i, line := range strings.Split(string(text), "\n") {
		fields := strings.Fields(line)
		if len(fields) == 0 || strings.HasPrefix(fields[0], "#") {
			continue
		}
		if len(fields) < 3 {
			return nil, fmt.Errorf("read %s:%d: want a module, a version or ID, and a reason", exceptionsFile, i+1)
		}
		f := finding{fields[0], fields[1]}
		if indexOf(all, f) >= 0 {
			return nil, fmt.Errorf("read %s:%d: %s %s is listed twice", exceptionsFile, i+1, f.module, f.id)
		}
		all = append(all, exception{finding: f, reason: strings.Join(fields[2:], " ")})
	}
	return all, nil
}

// A status begins a line of the report.
type status string

const (
	passed    status = "ok"
	excused   status = "excused"
	unchecked status = "NOT CHECKED"
	failed    status = "FAIL"
)

// A report prints results as they arrive, and counts the failures.
type report struct {
	out        io.Writer
	exceptions []exception
	failures   int
}

func (r *report) printf(s status, format string, args ...any) {
	if s == failed {
		r.failures++
	}
	fmt.Fprintf(r.out, "%-12s %s\n", s, fmt.Sprintf(format, args...))
}

// add prints a finding, as a failure unless it has an exception.
func (r *report) add(f finding, description string) {
	i := indexOf(r.exceptions, f)
	if i < 0 {
		r.printf(failed, "%s", description)
		return
	}
	r.exceptions[i].used = true
	r.printf(excused, "%s: %s", description, r.exceptions[i].reason)
}

// failStale fails for each exception that excused nothing although its check has run.
func (r *report) failStale(wasChecked func(finding) bool) {
	for _, e := range r.exceptions {
		if !e.used && wasChecked(e.finding) {
			r.printf(failed, "%s %s: stale exception; remove it from %s", e.module, e.id, exceptionsFile)
		}
	}
}
