package daemon

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/urfave/cli/v2"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/testenv"
)

// runCommand runs "ctl dns-server" with args and its log in w.
func runCommand(ctx context.Context, w io.Writer, args ...string) error {
	s := (&iostreams.Streams{Err: w}).WithDefaults()
	app := &cli.App{Commands: []*cli.Command{DNSServerCommand(s)}, Writer: io.Discard, ErrWriter: io.Discard, ExitErrHandler: func(*cli.Context, error) {}}
	return app.RunContext(ctx, append([]string{"ctl", "dns-server"}, args...))
}

func TestDNSServerNamesMissingFlags(t *testing.T) {
	for _, args := range [][]string{{}, {"--netns", "x"}, {"--state", "x"}, {"--netns", "x", "--state", "x", "y"}} {
		if err := runCommand(t.Context(), io.Discard, args...); iostreams.Code(err) != iostreams.ExitUsage {
			t.Errorf("%q: %v, want a usage error", args, err)
		}
	}
}

func TestTunnelNamesMissingFlags(t *testing.T) {
	for _, args := range [][]string{{}, {"--netns", "x"}, {"--config", "x"}, {"--netns", "x", "--config", "x", "y"}} {
		app := &cli.App{Commands: []*cli.Command{TunnelCommand((&iostreams.Streams{Err: io.Discard}).WithDefaults())}, Writer: io.Discard, ExitErrHandler: func(*cli.Context, error) {}}
		if err := app.RunContext(t.Context(), append([]string{"ctl", "tunnel"}, args...)); iostreams.Code(err) != iostreams.ExitUsage {
			t.Errorf("%q: %v, want a usage error", args, err)
		}
	}
}

func TestDNSServerReadsItsNamesOnSIGHUP(t *testing.T) {
	testenv.Need(t, testenv.Root)
	state := filepath.Join(t.TempDir(), "dns")
	if err := os.WriteFile(state, []byte(`{"format":1}`), 0o600); err != nil {
		t.Fatal(err)
	}
	namespace := make(chan string)
	go func() {
		runtime.LockOSThread() // for ever: the thread ends with the goroutine, and its namespace with it
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			t.Error(err)
		} else if out, err := exec.Command("ip", "link", "set", "lo", "up").CombinedOutput(); err != nil {
			t.Errorf("%v: %s", err, out)
		}
		namespace <- fmt.Sprintf("/proc/self/task/%d/ns/net", unix.Gettid())
		<-t.Context().Done()
	}()
	path := <-namespace
	if t.Failed() {
		return
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	r, w := io.Pipe()
	ended := make(chan error, 1)
	go func() {
		err := runCommand(ctx, w, "--netns", path, "--state", state)
		_ = w.Close()
		ended <- err
	}()
	log := bufio.NewScanner(r)
	waitFor := func(text string) {
		for log.Scan() {
			if strings.Contains(log.Text(), text) {
				return
			}
		}
		t.Fatalf("the log ended without %q: %v", text, <-ended)
	}
	waitFor("process is ready")
	if err := os.WriteFile(state, []byte(`{"format":2}`), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Kill(os.Getpid(), syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	waitFor("format 2 is unknown")
	stop()
	if err := <-ended; err != nil {
		t.Errorf("the server ended with %v", err)
	}
}
