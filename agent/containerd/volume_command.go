package containerd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/snapshot"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/subprocess"
)

// takeByCommand makes a snapshot from the archive that a command prints in the writer of the volume.
func (r *snapshotRun) takeByCommand(ctx context.Context, s volumeSnapshot) error {
	writers, err := r.writers(s.volume)
	if err != nil {
		return err
	}
	if len(writers) != 1 {
		return fmt.Errorf("its command needs one running task that writes to the volume, but there are %d: "+
			"scale the service to 1, or use --snapshot freeze", len(writers))
	}
	var stderr outputEnd
	err = readCommand(ctx, r.Task(r.spec.Other(writers[0])), s.GetCommand(), &stderr, func(archive io.Reader) error {
		size, err := snapshot.Extract(archive, s.dir, s.data, &r.ids)
		r.report.Space += size
		return err
	})
	switch line := stderr.lastLine(); {
	case err == nil:
		return nil
	case errors.Is(err, snapshot.ErrNoSpace):
		return fmt.Errorf("%w; %s, or %s and use --snapshot freeze", err, freeSpace, useReflinks)
	case !line.IsEmpty():
		return fmt.Errorf("%w: %s", err, line)
	}
	return fmt.Errorf("%w; the command must print a tar archive, try it with ctl exec", err)
}

// readCommand runs a command in a container and passes its output to read. It kills the command if read fails or ctx ends.
func readCommand(ctx context.Context, c exec.Controller, args []string, stderr io.Writer, read func(io.Reader) error) error {
	ctx, kill := context.WithCancel(ctx)
	defer kill()
	output, stdout := io.Pipe()
	result := make(chan error, 1)
	go func() {
		err := read(output)
		if err != nil {
			kill()
		}
		_, _ = io.Copy(io.Discard, output) // the shim ends a process only after its output
		result <- err
	}()
	// With this ID, the next daemon kills the command if this one dies.
	p, err := c.Exec(ctx, exec.ProcessSpec{ID: exec.UserProcess + id.New().String(), Args: args, Stdout: stdout, Stderr: stderr})
	var exit exec.Exit
	if err == nil {
		exit, err = p.Wait()
	}
	killed := ctx.Err() != nil
	_ = stdout.Close() // never fails
	readErr := <-result
	switch {
	case exit.Code != 0:
		return fmt.Errorf("its command exited with code %d", exit.Code)
	case err == nil, killed && readErr != nil:
		return readErr
	}
	return fmt.Errorf("run its command: %w", err)
}

// outputEndSize is the number of bytes that an outputEnd keeps.
const outputEndSize = 4 << 10

// An outputEnd stores the end of a process's output.
type outputEnd struct {
	mu   sync.Mutex // guards data
	data []byte
}

func (o *outputEnd) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.data = append(o.data, p...)
	o.data = o.data[max(0, len(o.data)-outputEndSize):]
	return len(p), nil
}

func (o *outputEnd) lastLine() subprocess.Line {
	o.mu.Lock()
	defer o.mu.Unlock()
	return subprocess.LastLine(o.data)
}
