package cli_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/iotest"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/iostreams"
)

// withWebTask runs a test in a swarm in which the task web.1 runs.
func withWebTask(t *testing.T, test func(s *clitest.Swarm)) {
	t.Helper()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Ctl("service create --quiet --update-monitor 1ms --name web nginx")
		test(s)
	})
}

func TestExecHasTheExitCodeOfTheProgram(t *testing.T) {
	t.Parallel()
	withWebTask(t, func(s *clitest.Swarm) {
		for _, code := range []int32{0, 3, 125, 137} {
			s.Containers.Programs = map[string]clitest.Program{"/etc/passwd": nil, "ls": func(_ context.Context, p *clitest.Process) int32 {
				fmt.Fprint(p.Stdout, "out\x1b[1m\x00")
				fmt.Fprint(p.Stderr, "err")
				return code
			}}
			if r := s.Want("exec web.1 ls", int(code)); r.Out != "out\x1b[1m\x00" || r.Err != "err" {
				s.Errorf("exit status %d: output %q, errors %q; want both as the program wrote them", code, r.Out, r.Err)
			}
		}
		s.Want("exec web.1 nothing", 127, "ctl: exec: \"nothing\": executable file not found in $PATH\n")
		s.Want("exec web.1 /etc/passwd", 126, "ctl: exec: \"/etc/passwd\": permission denied\n")
	})
}

func TestExecSendsTheCommandAsTyped(t *testing.T) {
	t.Parallel()
	withWebTask(t, func(s *clitest.Swarm) {
		s.Containers.Programs = map[string]clitest.Program{"ls": func(_ context.Context, p *clitest.Process) int32 {
			fmt.Fprintf(p.Stdout, "%q as %s in %s with %q", p.Args, p.User, p.Dir, p.Env)
			return 0
		}}
		streams := iostreams.Streams{LookupEnv: func(name string) (string, bool) { return "from ctl", name == "HERE" }}
		r := s.RunIn(s.Context(), streams, strings.Fields("exec -u app:app -w /srv -e A=1 -e HERE -e GONE web.1 ls -l --user x -- -i")...)
		check(s.T, r, 0, `["ls" "-l" "--user" "x" "--" "-i"] as app:app in /srv with ["A=1" "HERE=from ctl"]`)
	})
}

func TestExecFailsWithItsOwnExitCode(t *testing.T) {
	t.Parallel()
	withWebTask(t, func(s *clitest.Swarm) {
		for line, want := range map[string]string{
			"exec":                              "exec: want a task and a command",
			"exec web.1":                        "ctl: hint: for example: ctl exec -it web.1 sh",
			"exec -it web.1 sh":                 "the standard input is not a terminal",
			"exec -di web.1 sh":                 "--detach and --interactive cannot be used together",
			"exec --privileged web.1 sh":        "exec: --privileged is not supported",
			"exec --detach-keys x web.1 sh":     "exec: --detach-keys is not supported",
			"exec --env-file none web.1 sh":     "--env-file: ",
			"exec web.1 " + string([]byte{255}): "an argument is not UTF-8",
		} {
			check(s.T, s.RunArgs(strings.Fields(line)...), 125, "", want)
		}
		r := s.RunIn(s.Context(), iostreams.Streams{Console: &fakeConsole{}}, "exec", "-it", "db.1", "sh")
		check(s.T, r, 125, "", "ctl: task \"db.1\" not found\nctl: hint: \"ctl service ps SERVICE\" lists")
		s.Silence(s.RunningTask("web.1").Node[15])
		s.Want("exec web.1 sh", 125, " is down")
	})
}

// TestExecSendsAndReturnsAnyBytes sends more input than fits into the window.
func TestExecSendsAndReturnsAnyBytes(t *testing.T) {
	t.Parallel()
	withWebTask(t, func(s *clitest.Swarm) {
		data := make([]byte, 3<<20+1)
		for i, random := 0, rand.New(rand.NewPCG(1, 2)); i < len(data); i++ {
			data[i] = byte(random.Uint32())
		}
		s.Containers.Programs = map[string]clitest.Program{"cat": func(_ context.Context, p *clitest.Process) int32 {
			_, _ = io.Copy(p.Stdout, p.Stdin) // an error shortens the output
			return 0
		}}
		r := s.RunIn(s.Context(), iostreams.Streams{In: bytes.NewReader(data)}, "exec", "-i", "web.1", "cat")
		if r.Code != 0 || sha256.Sum256([]byte(r.Out)) != sha256.Sum256(data) {
			s.Errorf("exit code %d, %d bytes, want %d equal ones; errors: %s", r.Code, len(r.Out), len(data), r.Err)
		}
	})
}

type fakeConsole struct{ raw, restored int }

func (c *fakeConsole) Raw() (func(), error) { c.raw++; return func() { c.restored++ }, nil }
func (c *fakeConsole) Size() (int, int)     { return 100 + c.raw, 40 }

// TestExecForwardsSignalsAndTheSizeOfTheTerminal also interrupts ctl's own context, as a signal does.
func TestExecForwardsSignalsAndTheSizeOfTheTerminal(t *testing.T) {
	t.Parallel()
	withWebTask(t, func(s *clitest.Swarm) {
		signals := make(chan os.Signal, 2)
		console := &fakeConsole{}
		ctx, interrupt := context.WithCancel(s.Context())
		defer interrupt()
		s.Containers.Programs = map[string]clitest.Program{"sh": func(_ context.Context, p *clitest.Process) int32 {
			fmt.Fprint(p.Stdout, p.Width, ";")
			signals <- syscall.SIGWINCH
			signals <- syscall.SIGINT
			fmt.Fprint(p.Stdout, <-p.Widths, ";")
			interrupt()
			return 128 + int32(<-p.Signals)
		}}
		in, keys := io.Pipe()
		defer keys.Close()
		streams := iostreams.Streams{In: in, Console: console, Signals: func(...os.Signal) (<-chan os.Signal, func()) { return signals, func() {} }}
		r := s.RunIn(ctx, streams, "exec", "-it", "web.1", "sh")
		if r.Code != 130 || r.Out != "100;101;" || console.raw != 1 || console.restored != 1 {
			s.Errorf("exit code %d, output %q, terminal %+v, errors %q; want 130, both sizes, and the terminal restored", r.Code, r.Out, console, r.Err)
		}
	})
}

func TestExecFailsIfItCannotReadItsInput(t *testing.T) {
	t.Parallel()
	withWebTask(t, func(s *clitest.Swarm) {
		s.Containers.Programs = map[string]clitest.Program{"psql": func(ctx context.Context, _ *clitest.Process) int32 {
			<-ctx.Done()
			return 0
		}}
		streams := iostreams.Streams{In: iotest.ErrReader(syscall.EIO)}
		check(s.T, s.RunIn(s.Context(), streams, "exec", "-i", "web.1", "psql"), 125, "", "read standard input: input/output error")
	})
}

func TestExecEndsWithTheThirdInterrupt(t *testing.T) {
	t.Parallel()
	withWebTask(t, func(s *clitest.Swarm) {
		signals := make(chan os.Signal, 3)
		s.Containers.Programs = map[string]clitest.Program{"sleep": func(ctx context.Context, _ *clitest.Process) int32 {
			for range 3 {
				signals <- syscall.SIGTERM
			}
			<-ctx.Done()
			return 137
		}}
		streams := iostreams.Streams{Signals: func(...os.Signal) (<-chan os.Signal, func()) { return signals, func() {} }}
		check(s.T, s.RunIn(s.Context(), streams, "exec", "web.1", "sleep", "9999"), 125, "", "interrupted")
	})
}
