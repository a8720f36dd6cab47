package cli_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/iostreams"
)

// hostileName clears the screen and changes the title of a terminal.
const hostileName = "x\x1b]0;owned\x07\x1b[2J"

// TestLabelsCannotControlATerminal prints a service and a node whose labels, arguments and environment another user has chosen.
func TestLabelsCannotControlATerminal(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		check(s.T, s.RunArgs("service", "create", "-d", "--name", "web", "--label", "a="+hostileName, "--container-label", "b="+hostileName, "--env", "A="+hostileName, "x:1", hostileName), 0, "")
		check(s.T, s.RunArgs("node", "update", "--label-add", "a="+hostileName, "dev01"), 0, "")
		terminal := iostreams.Streams{Width: func() int { return 80 }, Terminal: func() (int, bool) { return 80, true }}
		for name, streams := range map[string]iostreams.Streams{"file": {}, "terminal": terminal} {
			for _, line := range []string{
				"service inspect --pretty web", "service inspect web", "service ls", "service ls --format json",
				"node inspect --pretty dev01", "node inspect dev01", "node ls",
			} {
				r := s.RunIn(s.Context(), streams, strings.Split(line, " ")...)
				if r.Code != 0 || strings.ContainsAny(r.Out+r.Err, "\x1b\x07") {
					s.Errorf("%s: ctl %s prints control characters: %q %q", name, line, r.Out, r.Err)
				}
			}
		}
		line := []string{"node", "inspect", "--format", "{{.Spec.Labels.a}}", "dev01"}
		if r := s.RunIn(s.Context(), terminal, line...); r.Code != 0 || strings.ContainsAny(r.Out, "\x1b\x07") {
			s.Errorf("a template on a terminal prints %q %s", r.Out, r.Err)
		}
		if r := s.RunArgs(line...); r.Out != hostileName+"\n" {
			s.Errorf("a template in a pipe prints %q %s, want the label as it is", r.Out, r.Err)
		}
	})
}

// TestNamesOfFilesCannotControlATerminal copies a directory twice. In between, a program in the container replaces a directory whose
// name has control characters with a file, which causes an error with the name.
func TestNamesOfFilesCannotControlATerminal(t *testing.T) {
	t.Parallel()
	withWebTask(t, func(s *clitest.Swarm) {
		host := s.TempDir()
		s.Containers.Root = s.TempDir()
		at := filepath.Join(s.Containers.Root, "data", hostileName)
		if err := os.MkdirAll(at, 0o755); err != nil {
			s.Fatal(err)
		}
		if r := s.RunArgs("cp", "web.1:/data", host); r.Code != 0 {
			s.Fatal(r.Err)
		}
		if err := errors.Join(os.Remove(at), os.WriteFile(at, nil, 0o644)); err != nil {
			s.Fatal(err)
		}
		r := s.RunArgs("cp", "web.1:/data", host)
		if r.Code == 0 || strings.ContainsAny(r.Err, "\x1b\x07") || !strings.Contains(r.Err, "owned") {
			s.Errorf("exit code %d, error %q; want the name without control characters", r.Code, r.Err)
		}
	})
}
