package containerinit

import (
	"bufio"
	"io"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
)

// asHelper starts this program as a helper, and returns a function that sends a request and returns its answers.
func asHelper(t *testing.T, env ...string) (ask func(Request) []Answer) {
	t.Helper()
	cmd := asInit(t)
	cmd.Args, cmd.Env = HelperSettings(append(env, "PATH=/usr/bin:/bin"))
	requests, inErr := cmd.StdinPipe()
	output, outErr := cmd.StdoutPipe()
	if err := cmd.Start(); err != nil || inErr != nil || outErr != nil {
		t.Fatal(err, inErr, outErr)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // the end of the test has killed it
	lines := bufio.NewScanner(output)
	lines.Buffer(nil, MaxAnswer)
	return func(r Request) (all []Answer) {
		t.Helper()
		if _, err := io.WriteString(requests, r.Line()); err != nil {
			t.Fatal(err)
		}
		for lines.Scan() {
			a, ok := ParseAnswer(lines.Text())
			if !ok || a.ID != r.ID {
				t.Fatalf("got the line %q, want an answer to %q", lines.Text(), r.ID)
			}
			if all = append(all, a); a.Event == Done || a.Event == Refused || a.Event == Leaving {
				return all
			}
		}
		t.Fatalf("the helper has ended after %q: %v", all, lines.Err())
		return nil
	}
}

func textOf(all []Answer, event Event) (text string) {
	for _, a := range all {
		if a.Event == event {
			text += a.Text
		}
	}
	return text
}

func TestTheHelperAnswersEachRequestWithItsExitAndOutput(t *testing.T) {
	t.Parallel()
	ask := asHelper(t, "GOGC=bad", "GODEBUG=inittrace=1")
	for _, tt := range []struct{ script, code, output string }{
		{"echo out; echo err >&2; exit 3", "3", "out\nerr\n"},
		{"cat; pwd", "0", "/usr\n"},
		{"kill -TERM 0", "143", ""},
		{"echo $GOGC $GODEBUG ${GOMAXPROCS-unset}", "0", "bad inittrace=1 unset\n"},
		{"head -c 1000000 /dev/zero", "0", strings.Repeat("\x00", maxText)},
		{`printf '"id" "exited" "0"\n'; exit 1`, "1", `"id" "exited" "0"` + "\n"},
	} {
		all := ask(Request{ID: "id", Dir: "/usr", Args: []string{"sh", "-c", tt.script}})
		if all[0].Event != Started || textOf(all, Exited) != tt.code || textOf(all, Output) != tt.output {
			t.Errorf("%s: got %q, want code %s and %q", tt.script, all, tt.code, tt.output)
		}
	}
}

func TestTheHelperReapsOrphansAndLeavesIfOneKeepsRunning(t *testing.T) {
	t.Parallel()
	ask := asHelper(t)
	run := func(script string) (orphan int, last Event) {
		all := ask(Request{Dir: "/", Args: []string{"sh", "-c", script + " >/dev/null 2>&1 & echo $!; exit 3"}})
		orphan, err := strconv.Atoi(strings.TrimSpace(textOf(all, Output)))
		if err != nil || textOf(all, Exited) != "3" {
			t.Fatalf("%s: got %q, want a pid and the code of the command itself", script, all)
		}
		return orphan, all[len(all)-1].Event
	}
	if orphan, last := run("(while kill -0 $$; do :; done; exit 2)"); last != Done || syscall.Kill(orphan, 0) == nil {
		t.Errorf("got %q, want %q when the orphan is gone", last, Done)
	}
	orphan, last := run("sleep 1000")
	if err := syscall.Kill(orphan, syscall.SIGKILL); last != Leaving || err != nil {
		t.Errorf("got %q, %v; want %q while the orphan runs", last, err, Leaving)
	}
}

func TestTheHelperRefusesWhatItCannotStart(t *testing.T) {
	t.Parallel()
	dir, ask := t.TempDir(), asHelper(t)
	if err := os.WriteFile(dir+"/text", []byte("exit 0\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	for _, r := range []Request{
		{Dir: dir, Args: []string{"missing"}},
		{Dir: dir, Args: []string{"/etc/passwd"}},
		{Dir: dir, Args: []string{"./text"}},
		{Dir: dir, Args: []string{strings.Repeat("\x01", 1<<20)}},
		{Dir: dir + "/missing", Args: []string{"true"}},
	} {
		if all := ask(r); len(all) != 1 || all[0].Event != Refused || all[0].Text == "" {
			t.Errorf("%.40q: got %q, want only a refusal with a reason", r, all)
		}
	}
}

func TestTheHelperExitsAtOtherInput(t *testing.T) {
	t.Parallel()
	cmd := asInit(t)
	cmd.Args, cmd.Stdin = []string{HelperPath}, strings.NewReader("true\n")
	output, err := cmd.CombinedOutput()
	if _, failed := err.(*exec.ExitError); !failed || !strings.Contains(string(output), "runs health checks for Skep") { //nolint:errorlint // it is not wrapped
		t.Errorf("got %q, %v; want a failure that says what the program is", output, err)
	}
}

// A container keeps its helper after an upgrade of the agent.
func TestTheLinesOfTheHelperNeverChange(t *testing.T) {
	t.Parallel()
	got := Request{ID: "7", Dir: "/", Args: []string{"sh", "a\nb"}}.Line()
	for _, event := range []Event{Refused, Started, Output, Exited, Done, Leaving} {
		got += Answer{ID: "7", Event: event, Text: "0"}.line()
	}
	const want = `"7" "/" "sh" "a\nb"
"7" "refused" "0"
"7" "started" "0"
"7" "output" "0"
"7" "exited" "0"
"7" "done" "0"
"7" "leaving" "0"
`
	if got != want || HelperPath != "/.skep-hc" {
		t.Errorf("the helper %s has the lines\n%s, want\n%s", HelperPath, got, want)
	}
}

func FuzzHelperLines(f *testing.F) {
	f.Add(`"id" "output" "a\n"`, "\xff\x00 \"")
	f.Add(`"id" 'x' "`, "")
	f.Fuzz(func(t *testing.T, first, second string) {
		ParseAnswer(first)
		want := Request{ID: first, Dir: second, Args: []string{second, first}}
		if got, ok := parseRequest(want.Line()); !ok || got.ID != first || got.Dir != second || !slices.Equal(got.Args, want.Args) {
			t.Errorf("got %q, want %q", got, want)
		}
		text := Answer{ID: "id", Event: Output, Text: second}.line()
		if got, ok := ParseAnswer(text); !ok || got.Text != second[:min(len(second), maxText)] || len(text) > MaxAnswer || strings.Count(text, "\n") != 1 {
			t.Errorf("the line %q gives %q, want one short line with %q", text, got, second)
		}
	})
}
