//go:build lab

package walkthrough

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/integration/internal/lab"
)

// binaries returns the directory of the tested ctl: $SKEP_BIN, or bin/.
func binaries(t *testing.T) string {
	t.Helper()
	ctl := os.Getenv("SKEP_BIN")
	if ctl == "" {
		ctl = "../../../bin/ctl"
	}
	if _, err := os.Stat(ctl); err != nil {
		t.Fatalf("%v; run make build", err)
	}
	return filepath.Dir(ctl)
}

// testReporter writes the progress to a test's log.
type testReporter struct{ t *testing.T }

func (tr testReporter) Step(s Step)       { tr.t.Logf("== %s", s.Name) }
func (tr testReporter) Event(text string) { tr.t.Logf("   %s", text) }
func (tr testReporter) Timed(what string, took, limit time.Duration) {
	tr.t.Logf("   %s: %v (limit %v)", what, took.Round(time.Millisecond), limit)
}
func (tr testReporter) Command(host, line string, r lab.Result) {
	tr.t.Logf("%s$ %s   [%d, %v]\n%s%s", host, line, r.Code, r.Took.Round(time.Millisecond), r.Stdout, r.Stderr)
}

// open creates a stage that is closed at the end of the test. If the test fails, open
// logs the end of the daemons' logs.
func open(t *testing.T) (context.Context, *Stage) {
	t.Helper()
	ctx, stop := context.WithTimeout(t.Context(), 8*time.Minute)
	t.Cleanup(stop)
	s, err := Open(binaries(t), testReporter{t})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := errors.Join(s.failures...); err != nil {
			t.Error(err)
		}
		if t.Failed() {
			t.Log(s.Logs(16 << 10))
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return ctx, s
}

func TestTwoHosts(t *testing.T) {
	ctx, s := open(t)
	if err := s.Play(ctx, Steps()); err != nil {
		t.Fatal(err)
	}
}

func TestThreeHosts(t *testing.T) {
	ctx, s := open(t)
	if err := s.Play(ctx, append(StepsOfThree(), tutorial)); err != nil {
		t.Fatal(err)
	}
}

func TestTwoManagersAndAWitness(t *testing.T) {
	ctx, s := open(t)
	if err := s.Play(ctx, StepsWithWitness()); err != nil {
		t.Fatal(err)
	}
}

// swarm creates hosts and joins them to one swarm. The first one initializes it, and the
// others join with their roles.
func swarm(ctx context.Context, t *testing.T, s *Stage, names []string, roles ...string) {
	t.Helper()
	if err := s.StartHosts(ctx, names...); err != nil {
		t.Fatal(err)
	}
	mustRun(ctx, t, s, "dev01", "ctl swarm init")
	if err := s.readTokens(ctx, "dev01"); err != nil {
		t.Fatal(err)
	}
	for i, role := range roles {
		if err := s.Join(ctx, names[i+1], role); err != nil {
			t.Fatal(err)
		}
	}
}

func mustRun(ctx context.Context, t *testing.T, s *Stage, host, line string, want ...string) lab.Result {
	t.Helper()
	r, err := s.must(ctx, host, line, want...)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// ready waits until count nodes are ready, as the first host reports.
func ready(ctx context.Context, t *testing.T, s *Stage, count int) {
	t.Helper()
	err := s.until(ctx, "dev01", "ctl node ls", "every node is ready", time.Now(), settleLimit, func(r lab.Result) error {
		got, err := rows(r)
		if err == nil && len(got.where("STATUS", "Ready")) != count {
			err = fmt.Errorf("%d nodes are ready, want %d", len(got.where("STATUS", "Ready")), count)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

// tasks returns the ids and nodes of all tasks in a service's history.
func tasks(ctx context.Context, t *testing.T, s *Stage, service string) string {
	t.Helper()
	var all []string
	for _, row := range parseTable(mustRun(ctx, t, s, "dev01", "ctl service ps "+service).Stdout) {
		all = append(all, row["ID"]+" "+row["NAME"]+" "+row["NODE"]+" "+row["DESIRED STATE"])
	}
	return strings.Join(all, "\n")
}
