// Package walkthrough tests a swarm whose hosts are killed, with real daemons and
// containers on lab hosts.
//
// It owns the list of steps, each with a command and its expected output. The test runs
// the steps and checks them. Command demo runs them for a person to watch and measures
// every recovery. The commands of "ctl lab" create and kill the hosts.
package walkthrough

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/wait"
)

// A Reporter receives the progress of a run.
type Reporter interface {
	// Step reports the start of a step.
	Step(s Step)
	// Command reports a command and its output. host is empty for a command on this machine.
	Command(host, line string, r lab.Result)
	// Event reports an action on a host, or an observation.
	Event(text string)
	// Timed reports how long something took, and its limit.
	Timed(what string, took, limit time.Duration)
}

// A Stage is a lab for one run of the steps.
type Stage struct {
	env       []string // of the commands on this machine
	removeLab func() error
	hosts     map[string]host
	gateway   netip.Addr
	registry  *lab.Registry // nil until there are hosts
	used      string        // the host of the last "ctl lab use"
	inShell   bool          // ctl runs on the hosts too
	reporter  Reporter

	// Results of earlier steps for later ones.
	tokens     map[string]string // by role
	killed     time.Time
	containers map[string]string // process ids and start times by host
	cluster    string            // cluster id, as ctl info shows it
	leader     string            // name of the leading host
	lostTasks  []string          // ids of the tasks on the host that was killed last

	failures []error // failed checks after which the run could continue
}

// daemonTimeout limits the time from a daemon's start to its first response. It includes
// the start of the bundled containerd.
const daemonTimeout = 30 * time.Second

// pollInterval is the pause between two polls.
const pollInterval = 100 * time.Millisecond

// must runs a command that must succeed and print every text in want.
func (s *Stage) must(ctx context.Context, host, line string, want ...string) (lab.Result, error) {
	r, err := s.run(ctx, host, line)
	s.reporter.Command(s.place(host, line), line, r)
	if err != nil {
		return r, err
	}
	if r.Code != 0 {
		return r, fmt.Errorf("%s on %s: exit code %d: %s", line, host, r.Code, strings.TrimSpace(r.Stderr))
	}
	s.recordFailure(checkOutput(host, line, r, want))
	return r, nil
}

// recordFailure records a failed check after which the run can continue. Play returns these
// errors at the end.
func (s *Stage) recordFailure(err error) {
	if err != nil {
		s.reporter.Event("FAILED CHECK: " + err.Error())
		s.failures = append(s.failures, err)
	}
}

// refused runs a command that must fail and print every text in want.
func (s *Stage) refused(ctx context.Context, host, line string, want ...string) (lab.Result, error) {
	r, err := s.run(ctx, host, line)
	s.reporter.Command(s.place(host, line), line, r)
	if err != nil {
		return r, err
	}
	if r.Code != 1 {
		return r, fmt.Errorf("%s on %s: exit code %d, want 1 (refused): %s%s", line, host, r.Code, r.Stdout, r.Stderr)
	}
	s.recordFailure(checkOutput(host, line, r, want))
	return r, nil
}

func checkOutput(host, line string, r lab.Result, want []string) error {
	for _, w := range want {
		if !strings.Contains(strings.ToLower(r.Stdout+r.Stderr), strings.ToLower(w)) {
			return fmt.Errorf("%s on %s: output %q, want %q", line, host, r.Stdout+r.Stderr, w)
		}
	}
	return nil
}

// until repeats a command until ok accepts its result, and reports the last run. It
// records a failed check if the time since began exceeds limit.
func (s *Stage) until(ctx context.Context, host, line, what string, began time.Time, limit time.Duration, ok func(lab.Result) error) error {
	patience := limit + 20*time.Second // waits longer than limit, to report how late the result was
	ctx, stop := context.WithTimeoutCause(ctx, patience, fmt.Errorf("not within %v", patience))
	defer stop()
	var last lab.Result
	var fault error // error of the last completed run
	for {
		r, err := s.run(ctx, host, line)
		if ctx.Err() != nil {
			s.reporter.Command(s.place(host, line), line, last)
			return fmt.Errorf("%s: %w: %w", what, context.Cause(ctx), errors.Join(fault, err))
		}
		if err == nil {
			err = ok(r)
		}
		last, fault = r, err
		if took := time.Since(began); err == nil {
			s.reporter.Command(s.place(host, line), line, r)
			s.reporter.Timed(what, took, limit)
			s.recordFailure(checkLimit(what, took, limit))
			return nil
		}
		wait.Sleep(ctx, pollInterval)
	}
}

// explains waits until "ctl explain" on a host names the fault of another one.
func (s *Stage) explains(ctx context.Context, host, lost, want string) error {
	line := "ctl explain " + lost
	return s.until(ctx, host, line, "the fault of "+lost+" is explained", time.Now(), settleLimit, func(r lab.Result) error {
		return checkOutput(host, line, r, []string{want})
	})
}

// checkLimit returns an error if something took longer than its limit.
func checkLimit(what string, took, limit time.Duration) error {
	if took <= limit {
		return nil
	}
	return fmt.Errorf("%s: took %v, want at most %v", what, took.Round(10*time.Millisecond), limit)
}

// rows parses the table that a successful command printed.
func rows(r lab.Result) (table, error) {
	if r.Code != 0 {
		return nil, fmt.Errorf("exit code %d: %s", r.Code, strings.TrimSpace(r.Stderr))
	}
	return parseTable(r.Stdout), nil
}
