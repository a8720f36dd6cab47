package detached

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
)

func TestEnvironmentOmitsDaemonVariables(t *testing.T) {
	t.Parallel()
	got := environment([]string{"PATH=/old", "HTTPS_PROXY=p", "NOTIFY_SOCKET=/n", "SKEP_TOKEN=t", "LISTEN_FDS=1"}, "/new")
	if want := []string{"PATH=/new", "HTTPS_PROXY=p"}; !slices.Equal(got, want) {
		t.Errorf("environment %q, want %q", got, want)
	}
}

func TestAProgramOfADaemonUnderNohupGetsSIGHUP(t *testing.T) {
	t.Parallel()
	if !signal.Ignored(syscall.SIGHUP) {
		again := exec.CommandContext(t.Context(), "nohup", os.Args[0], "-test.run=^"+t.Name()+"$")
		if output, err := again.CombinedOutput(); err != nil {
			t.Errorf("%v:\n%s", err, output)
		}
		return
	}
	output := filepath.Join(t.TempDir(), "output")
	p, err := Command{Path: "sh", Args: []string{"-c", `trap "echo reloaded" HUP; kill -HUP $$`}, OutputFile: output}.Start()
	if err != nil {
		t.Fatal(err)
	}
	defer p.Release()
	if err := p.Wait(t.Context()); !errors.Is(err, ErrEnded) {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(output); string(got) != "reloaded\n" {
		t.Errorf("the program printed %q (%v), want the line of its handler", got, err)
	}
	if err := syscall.Kill(os.Getpid(), syscall.SIGHUP); err != nil { // must not end the daemon
		t.Fatal(err)
	}
}

func TestOutputFileIsBounded(t *testing.T) {
	t.Parallel()
	name := filepath.Join(t.TempDir(), "log")
	writer, err := openOutput(name)
	if err != nil {
		t.Fatal(err)
	}
	defer writer.Close()
	for _, text := range [][]byte{[]byte("first"), make([]byte, maxOutput), []byte("last")} {
		if _, err := writer.Write(text); err != nil {
			t.Fatal(err)
		}
	}
	if err := trimOutput(name); err != nil {
		t.Fatal(err)
	}
	if _, err := writer.WriteString("next"); err != nil {
		t.Fatal(err)
	}
	now, _ := os.ReadFile(name)
	older, _ := os.ReadFile(name + ".1")
	if string(now) != "next" || len(older) != maxOutput || !bytes.HasSuffix(older, []byte("\x00last")) {
		t.Errorf("the file has %q and the older one %d bytes; want next and the last %d", now, len(older), maxOutput)
	}
}
