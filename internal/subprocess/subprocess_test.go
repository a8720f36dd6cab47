package subprocess

import (
	"context"
	"errors"
	"os/exec"
	"strings"
	"testing"
	"time"
)

func shell(script string) Program {
	return Program{Args: []string{"/bin/sh", "-c", script}, Env: []string{"PATH=/usr/bin:/bin", "A=b"}, Stdin: "in", Timeout: time.Minute, MaxOutput: 10}
}

func TestRunReturnsOutputAndErrors(t *testing.T) {
	t.Setenv("OF_THE_DAEMON", "secret")
	for script, want := range map[string]struct{ stdout, stderr, err string }{
		`cat; echo " $A" >&2`:           {"in", " b\n", ""},
		`echo "$OF_THE_DAEMON$PWD"`:     {"/\n", "", ""},
		`echo some; echo no >&2; false`: {"some\n", "no\n", "exit status 1"},
		`yes`:                           {strings.Repeat("y\n", 5), "", "it prints more than 10 bytes"},
	} {
		out, err := Run(t.Context(), shell(script))
		if string(out.Stdout) != want.stdout || string(out.Stderr) != want.stderr {
			t.Errorf("%s: printed %q and %q, want %q and %q", script, out.Stdout, out.Stderr, want.stdout, want.stderr)
		}
		if (err == nil) != (want.err == "") || err != nil && err.Error() != want.err {
			t.Errorf("%s: %v, want %q", script, err, want.err)
		}
	}
}

func TestRunEndsAProgramWithItsChildren(t *testing.T) {
	t.Parallel()
	hanging := shell("sleep 60 & echo on >&2; wait")
	hanging.Timeout = 300 * time.Millisecond
	began := time.Now()
	out, err := Run(t.Context(), hanging)
	if err == nil || err.Error() != "no answer within 300ms" || string(out.Stderr) != "on\n" || time.Since(began) > 20*time.Second {
		t.Errorf("after %v: %v, error output %q; want the timeout and what was printed before", time.Since(began), err, out.Stderr)
	}
	ctx, stop := context.WithCancel(t.Context())
	stop()
	if _, err := Run(ctx, shell("sleep 60")); !errors.Is(err, context.Canceled) {
		t.Errorf("%v, want the end of the context", err)
	}
}

func TestLastLineIsShortAndValid(t *testing.T) {
	t.Parallel()
	for output, want := range map[string]string{
		"":                             "",
		"\n \n":                        "",
		"first\r\nlast \r\n\n":         "last",
		"\xff!":                        "?!",
		strings.Repeat("é", 101):       strings.Repeat("é", 100) + "…",
		"a" + strings.Repeat("é", 100): "a" + strings.Repeat("é", 99) + "…",
	} {
		if got := LastLine([]byte(output)).text; got != want {
			t.Errorf("%q: %q, want %q", output, got, want)
		}
	}
}

func TestTheWatchdogEndsAProgramThatNobodyWaitsFor(t *testing.T) {
	t.Parallel()
	cmd := exec.CommandContext(t.Context(), "/bin/sh", "-c", watchdog, "1", "/bin/sh", "-c", "sleep 60 | cat; echo late")
	cancelWithChildren(cmd)
	if out, err := cmd.Output(); len(out) > 0 || err == nil || err.Error() != "signal: killed" {
		t.Errorf("got %q and %v, want the end before the output", out, err)
	}
	quick := shell("cat")
	quick.Watchdog = true
	if out, err := Run(t.Context(), quick); string(out.Stdout) != "in" || err != nil {
		t.Errorf("a quick program: got %q and %v", out.Stdout, err)
	}
}
