package clitest

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mattn/go-shellwords"

	"github.com/skep-project/skep/cli"
	"github.com/skep-project/skep/cli/iostreams"
)

// A Result is the end of a command.
type Result struct {
	Out, Err string
	Code     int
	Took     time.Duration
}

func (r Result) String() string {
	return fmt.Sprintf("exit code %d after %v\n%s%s", r.Code, r.Took, r.Out, r.Err)
}

// Ctl runs a command line that must succeed, and returns its output.
func (s *Swarm) Ctl(line string) string {
	s.Helper()
	return s.Want(line, 0).Out
}

// Want runs a command line, and checks its exit code and that its standard error contains the texts.
func (s *Swarm) Want(line string, code int, texts ...string) Result {
	s.Helper()
	r := s.RunLine(line)
	if r.Code != code {
		s.Fatalf("%s: want the exit code %d, got %v", line, code, r)
	}
	for _, text := range texts {
		if !strings.Contains(r.Err, text) {
			s.Errorf("%s: want %q, got %v", line, text, r)
		}
	}
	return r
}

// RunLine runs a command line, which has the quotes of a shell. If it ends with " <TEXT", that text is its standard input.
func (s *Swarm) RunLine(line string) Result {
	s.Helper()
	line, input, _ := strings.Cut(line, " <")
	words := shellwords.NewParser()
	args, err := words.Parse(line)
	if err != nil || words.Position >= 0 {
		s.Fatalf("%s: put quotes around each word with a character that a shell acts on: %v", line, err)
	}
	return s.RunIn(s.ctx, iostreams.Streams{In: strings.NewReader(input)}, args...)
}

// RunArgs runs ctl with the arguments.
func (s *Swarm) RunArgs(args ...string) Result { return s.RunIn(s.ctx, iostreams.Streams{}, args...) }

// RunIn runs ctl with the given context and streams. It captures Out and Err, unless streams has them.
func (s *Swarm) RunIn(ctx context.Context, streams iostreams.Streams, args ...string) Result {
	streams.DialSocket = s.Dial
	if s.stepTime != StepTime {
		streams.Poll = s.stepTime
	}
	return run(ctx, streams, args)
}

// RunWithoutDaemon runs ctl on a host on which no daemon runs.
func RunWithoutDaemon(t testing.TB, streams iostreams.Streams, args ...string) Result {
	return run(t.Context(), streams, args)
}

// Socket is the path of the daemon's socket in the messages of commands. The file does not exist.
const Socket = "/run/clitest/ctl.sock"

func run(ctx context.Context, streams iostreams.Streams, args []string) Result {
	var out, errs bytes.Buffer
	if streams.Out == nil {
		streams.Out = &out
	}
	if streams.Err == nil {
		streams.Err = &errs
	}
	if streams.In == nil {
		streams.In = strings.NewReader("")
	}
	began := time.Now()
	code := cli.Main(ctx, slices.Concat([]string{"ctl", "--host", "unix://" + Socket}, args), streams)
	return Result{Out: out.String(), Err: errs.String(), Code: code, Took: time.Since(began)}
}

// Deploy returns the command line that deploys the stack "s". Each of services is one entry of the key services.
func (s *Swarm) Deploy(services ...string) string {
	return s.DeployFiles(map[string]string{"stack.yml": "services:\n  " + strings.Join(services, "\n  ") + "\n"})
}

// DeployFiles is Deploy for stack.yml and the files beside it, by name.
func (s *Swarm) DeployFiles(files map[string]string) string {
	dir := s.TempDir()
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			s.Fatal(err)
		}
	}
	return "stack deploy --timeout 1m -c '" + filepath.Join(dir, "stack.yml") + "' s"
}
