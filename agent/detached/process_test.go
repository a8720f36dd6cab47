package detached

import (
	"context"
	"errors"
	"io"
	"os/exec"
	"testing"
	"time"
)

// startReader returns a process that ends when its input is closed.
func startReader(t *testing.T) (*Process, io.Closer) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "cat")
	input, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	p, err := Open(cmd.Process.Pid)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Release)
	return p, input
}

func TestAWaitOutlastsAnotherOneThatGivesUp(t *testing.T) {
	t.Parallel()
	p, input := startReader(t)
	result := make(chan error, 1)
	go func() { result <- p.Wait(t.Context()) }()
	short, stop := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer stop()
	if err := p.Wait(short); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("wait for a running process = %v, want the error of the context", err)
	}
	if err := input.Close(); err != nil {
		t.Fatal(err)
	}
	if err := <-result; !errors.Is(err, ErrEnded) {
		t.Errorf("the other wait = %v, want ErrEnded", err)
	}
}

func TestEndsWithinNoTimeShowsWhetherAProcessRuns(t *testing.T) {
	t.Parallel()
	p, input := startReader(t)
	if ended, err := p.EndsWithin(0); ended || err != nil {
		t.Errorf("a running process: ended %v, error %v; want neither", ended, err)
	}
	if err := input.Close(); err != nil {
		t.Fatal(err)
	}
	for _, d := range []time.Duration{time.Minute, 0} {
		if ended, err := p.EndsWithin(d); !ended || err != nil {
			t.Errorf("within %v after the end of its input: ended %v, error %v; want it ended", d, ended, err)
		}
	}
}
