package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"
	"time"
)

// module is the prefix that all packages share, so the output leaves it out.
const module = "github.com/skep-project/skep/"

// A test is a test, a subtest, a fuzz target or an example.
type test struct{ pkg, name string }

func (t test) String() string { return t.pkg + " " + t.name }

// An outcome is the result of a test. If several phases have the test, the highest counts.
type outcome int

const (
	notStarted outcome = iota
	skipped
	passed
	failed
)

var outcomeOfAction = map[string]outcome{"skip": skipped, "pass": passed, "fail": failed}

// results are the tests of all phases.
type results struct {
	outcomes map[test]outcome
	// skipReasons has the message of each phase that skipped a test.
	skipReasons map[test][]string
	// took has the tests that ran now, without subtests.
	took map[test]time.Duration
	// packages is the number of tested packages; of reused ones, Go printed a former result.
	packages, reused int
}

// ran reports whether a phase has run a test, now or with the same code before.
func (r results) ran(t test) bool { return r.outcomes[t] > skipped }

// readResults reads the events of all files of "go test -json".
func readResults(dir fs.FS) (results, error) {
	all := results{outcomes: map[test]outcome{}, skipReasons: map[test][]string{}, took: map[test]time.Duration{}}
	names, err := fs.Glob(dir, "*.json")
	if err != nil {
		return all, err
	}
	for _, name := range names {
		f, err := dir.Open(name)
		if err != nil {
			return all, err
		}
		if err := errors.Join(all.add(f), f.Close()); err != nil {
			return all, fmt.Errorf("%s: %w", name, err)
		}
	}
	return all, nil
}

// event is a line of "go test -json", as cmd/test2json documents it.
type event struct {
	Action, Package, Test, Output string
	Elapsed                       float64 // seconds
}

// add adds the events of one run of "go test".
func (r *results) add(events io.Reader) error {
	took, lastLog, reused := map[test]time.Duration{}, map[test]string{}, map[string]bool{}
	for lines := json.NewDecoder(bufio.NewReader(events)); ; {
		var e event
		if err := lines.Decode(&e); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return err
		}
		t, result := test{strings.TrimPrefix(e.Package, module), e.Test}, outcomeOfAction[e.Action]
		switch line := strings.TrimSpace(e.Output); {
		case e.Test == "" && strings.HasSuffix(line, "\t(cached)"):
			reused[t.pkg] = true
		case e.Test == "" && result > skipped:
			r.packages++
		case e.Test == "":
		case result == skipped:
			r.outcomes[t] = max(r.outcomes[t], result)
			r.skipReasons[t] = append(r.skipReasons[t], lastLog[t])
		case result > skipped:
			r.outcomes[t] = max(r.outcomes[t], result)
			took[t] = time.Duration(e.Elapsed * float64(time.Second))
		case line != "" && !strings.HasPrefix(line, "--- "):
			lastLog[t] = line
		}
	}
	for t, d := range took {
		if !reused[t.pkg] && !strings.Contains(t.name, "/") {
			r.took[t] = max(r.took[t], d)
		}
	}
	r.reused += len(reused)
	return nil
}
