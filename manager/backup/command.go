package backup

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/skep-project/skep/internal/subprocess"
	"github.com/skep-project/skep/manager/store"
)

const (
	// CommandTimeout limits one run of a backup command, and one upload. Then the command and its child processes are killed.
	CommandTimeout = 5 * time.Minute
	// maxCommandOutput limits the standard output of a backup command, in bytes. A command that prints more fails.
	maxCommandOutput = 1 << 20
)

// A Command is the operator's program that stores scheduled backups outside the host.
type Command struct {
	// Line is a shell command. It gets the environment Env, and a name for the file in SKEP_BACKUP_NAME.
	Line string
	Env  []string
	// Timeout limits one run.
	Timeout time.Duration
	// Log receives the last line of the command's error output. Errors do not contain it, because every viewer can read them.
	Log *slog.Logger
}

// Save encrypts a backup of snap for the recipients of its schedule and writes it to the standard input of the command. It returns
// the size of the file. The command starts only when the file is complete, so that an error here leaves no partial file there.
func (c Command) Save(ctx context.Context, snap *store.Snapshot, about About) (size uint64, err error) {
	name, file, err := encrypt(snap, about)
	if err != nil {
		return 0, err
	}
	if output, err := c.run(ctx, name.String(), file); err != nil {
		if ctx.Err() == nil {
			c.Log.LogAttrs(ctx, slog.LevelError, "the backup command failed; the leader tries again", slog.Any("err", err), output.Attr())
		}
		if !output.IsEmpty() {
			err = fmt.Errorf("%w (its output is in the log of that daemon)", err)
		}
		return 0, fmt.Errorf("backup command: %w", err)
	}
	c.Log.LogAttrs(ctx, slog.LevelInfo, "scheduled backup saved", slog.String("name", name.String()), slog.Int("bytes", len(file)))
	return uint64(len(file)), nil
}

// run runs the command and returns the last line of its error output. A command that has not read the whole file fails.
// A small file fits into the pipe, so only the bytes that are left there show that.
func (c Command) run(ctx context.Context, name string, file []byte) (output subprocess.Line, err error) {
	r, w, err := os.Pipe()
	if err != nil {
		return output, err
	}
	var writing sync.WaitGroup
	defer writing.Wait()
	defer r.Close()
	writing.Go(func() {
		_, _ = w.Write(file) // r stays open until it is empty
		_ = w.Close()
	})
	out, err := subprocess.Run(ctx, subprocess.Program{
		Args: []string{"/bin/sh", "-c", c.Line}, Env: append(slices.Clone(c.Env), "SKEP_BACKUP_NAME="+name),
		Input: r, Timeout: c.Timeout, MaxOutput: maxCommandOutput,
	})
	left, readErr := io.Copy(io.Discard, r)
	switch {
	case err != nil:
	case readErr != nil:
		err = readErr
	case left > 0:
		err = fmt.Errorf("it has read only %d of %d bytes from its standard input", int64(len(file))-left, len(file))
	}
	return subprocess.LastLine(out.Stderr), err
}
