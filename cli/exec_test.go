package cli_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/containerd/errdefs"

	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// withProgram returns a swarm in which every command is this program.
func withProgram(program func(start *controlv1.ExecStart, client clitest.ProgramStream) error) *clitest.Swarm {
	s := clitest.ThreeManagers()
	s.Program = program
	return s
}

// exits is a program that prints its description and ends with a status.
func exits(code uint32, text string) func(*controlv1.ExecStart, clitest.ProgramStream) error {
	return func(start *controlv1.ExecStart, client clitest.ProgramStream) error {
		return errors.Join(
			client.Send(&controlv1.ExecResponse{Started: true}),
			client.Send(&controlv1.ExecResponse{Stdout: []byte("out\x1b[1m\x00"), Stderr: []byte("err")}),
			client.Send(&controlv1.ExecResponse{Exit: &controlv1.ExecExit{Code: code, Error: text}}))
	}
}

func TestExecHasTheExitCodeOfTheProgram(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		code uint32
		text string
		want string
	}{
		{0, "", "err"}, {3, "", "err"}, {125, "", "err"}, {137, "", "err"},
		{127, "no such program", "errctl: exec: no such program\n"}, {126, "permission denied", "errctl: exec: permission denied\n"},
	} {
		r := clitest.Run(t, withProgram(exits(tt.code, tt.text)), "exec", "web.1", "ls")
		if r.Code != int(tt.code) || r.Out != "out\x1b[1m\x00" || r.Err != tt.want {
			t.Errorf("program with exit status %d: code %d, output %q, errors %q; want errors %q", tt.code, r.Code, r.Out, r.Err, tt.want)
		}
	}
}

func TestExecSendsTheCommandAsTyped(t *testing.T) {
	t.Parallel()
	var got *controlv1.ExecStart
	s := withProgram(func(start *controlv1.ExecStart, client clitest.ProgramStream) error {
		got = start
		return exits(0, "")(start, client)
	})
	streams := iostreams.Streams{LookupEnv: func(name string) (string, bool) { return "from ctl", name == "HERE" }}
	r := clitest.RunIn(t, t.Context(), s, streams, strings.Fields("exec -u app:app -w /srv -e A=1 -e HERE -e GONE web.1 ls -l --user x -- -i")...)
	want := `ref:"web.1" command:"ls" command:"-l" command:"--user" command:"x" command:"--" command:"-i" user:"app:app" dir:"/srv" env:"A=1" env:"HERE=from ctl"`
	if text := strings.Join(strings.Fields(got.String()), " "); r.Code != 0 || text != want {
		t.Errorf("exit code %d, sent %s, want %s", r.Code, text, want)
	}
}

func TestExecFailsWithItsOwnExitCode(t *testing.T) {
	t.Parallel()
	console := iostreams.Streams{Console: &fakeConsole{}}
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
		check(t, clitest.Run(t, withProgram(exits(0, "")), strings.Fields(line)...), 125, "", want)
	}
	s := withProgram(nil)
	s.Fail = map[string][]error{"Exec": {rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "node dev04 is down"), "wait")}}
	check(t, clitest.RunIn(t, t.Context(), s, console, "exec", "-it", "web.1", "sh"), 125, "", "ctl: node dev04 is down\nctl: hint: wait\n")
}

// TestExecSendsAndReturnsAnyBytes sends more input than fits into the window.
func TestExecSendsAndReturnsAnyBytes(t *testing.T) {
	t.Parallel()
	data := make([]byte, 3<<20+1)
	for i, random := 0, rand.New(rand.NewPCG(1, 2)); i < len(data); i++ {
		data[i] = byte(random.Uint32())
	}
	s := withProgram(func(start *controlv1.ExecStart, client clitest.ProgramStream) error {
		if err := client.Send(&controlv1.ExecResponse{Started: true}); err != nil {
			return err
		}
		for total := uint64(0); ; {
			m, err := client.Recv()
			if err != nil {
				return err
			}
			total += uint64(len(m.GetStdin()))
			out := &controlv1.ExecResponse{Stdout: m.GetStdin(), StdinWritten: total}
			if m.GetStdinClosed() {
				out.Exit = &controlv1.ExecExit{}
			}
			if err := client.Send(out); err != nil || m.GetStdinClosed() {
				return err
			}
		}
	})
	r := clitest.RunIn(t, t.Context(), s, iostreams.Streams{In: bytes.NewReader(data)}, "exec", "-i", "web.1", "cat")
	if r.Code != 0 || sha256.Sum256([]byte(r.Out)) != sha256.Sum256(data) {
		t.Errorf("exit code %d, %d bytes, want %d equal ones; errors: %s", r.Code, len(r.Out), len(data), r.Err)
	}
}

type fakeConsole struct{ raw, restored int }

func (c *fakeConsole) Raw() (func(), error) { c.raw++; return func() { c.restored++ }, nil }
func (c *fakeConsole) Size() (int, int)     { return 100 + c.raw, 40 }

// TestExecForwardsSignalsAndTheSizeOfTheTerminal also interrupts ctl's own context, as a signal does.
func TestExecForwardsSignalsAndTheSizeOfTheTerminal(t *testing.T) {
	t.Parallel()
	signals := make(chan os.Signal, 2)
	console := &fakeConsole{}
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	s := withProgram(func(start *controlv1.ExecStart, client clitest.ProgramStream) error {
		if err := client.Send(&controlv1.ExecResponse{Started: true, Stdout: []byte(fmt.Sprint(start.GetSize().GetWidth(), ";"))}); err != nil {
			return err
		}
		signals <- syscall.SIGWINCH
		signals <- syscall.SIGINT
		for {
			m, err := client.Recv()
			switch {
			case err != nil:
				return err
			case m.GetResize() != nil:
				interrupt()
				err = client.Send(&controlv1.ExecResponse{Stdout: []byte(fmt.Sprint(m.GetResize().GetWidth(), ";"))})
			case m.GetSignal() != 0:
				return client.Send(&controlv1.ExecResponse{Exit: &controlv1.ExecExit{Code: 128 + m.GetSignal()}})
			}
			if err != nil {
				return err
			}
		}
	})
	in, keys := io.Pipe()
	defer keys.Close()
	streams := iostreams.Streams{In: in, Console: console, Signals: func(...os.Signal) (<-chan os.Signal, func()) { return signals, func() {} }}
	r := clitest.RunIn(t, ctx, s, streams, "exec", "-it", "web.1", "sh")
	if r.Code != 130 || r.Out != "100;101;" || console.raw != 1 || console.restored != 1 {
		t.Errorf("exit code %d, output %q, terminal %+v, errors %q; want 130, both sizes, and the terminal restored", r.Code, r.Out, console, r.Err)
	}
}

func TestExecEndsWithTheThirdInterrupt(t *testing.T) {
	t.Parallel()
	signals := make(chan os.Signal, 3)
	s := withProgram(func(_ *controlv1.ExecStart, client clitest.ProgramStream) error {
		for range 3 {
			signals <- syscall.SIGTERM
		}
		if err := client.Send(&controlv1.ExecResponse{Started: true}); err != nil {
			return err
		}
		<-client.Context().Done()
		return nil
	})
	streams := iostreams.Streams{Signals: func(...os.Signal) (<-chan os.Signal, func()) { return signals, func() {} }}
	check(t, clitest.RunIn(t, t.Context(), s, streams, "exec", "web.1", "sleep", "9999"), 125, "", "interrupted")
}
