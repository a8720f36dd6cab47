package keys

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"github.com/skep-project/skep/internal/durable"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/subprocess"
	"github.com/skep-project/skep/internal/wait"
)

// An UnlockKeyStore is the place where a job keeps the unlock key.
type UnlockKeyStore interface {
	// Lock waits for other runs that use the same place, as far as it can know them.
	Lock(ctx context.Context) (release func(), err error)
	// Store replaces the content by one key, or by two during a rotation. It survives a power failure when Store returns.
	Store(ctx context.Context, keys []string) error
}

// unlockKeyLine returns the keys as "ctl swarm unlock" and the unlock command of a daemon read them.
func unlockKeyLine(keys []string) string { return strings.Join(keys, " ") + "\n" }

// An UnlockKeyFile is the path of a file that only its owner can read.
type UnlockKeyFile string

// lockPause is the time between two attempts to lock a file.
const lockPause = 100 * time.Millisecond

// Lock implements UnlockKeyStore with a file beside f. It refuses a file that has other content than unlock keys.
func (f UnlockKeyFile) Lock(ctx context.Context) (release func(), err error) {
	dir, err := os.OpenRoot(filepath.Dir(string(f)))
	if err != nil {
		return nil, fmt.Errorf("unlock key file: %w", err)
	}
	defer dir.Close()
	if err := f.checkContent(dir); err != nil {
		return nil, fmt.Errorf("unlock key file %s: %w", f, err)
	}
	for {
		lock, err := durable.Lock(dir, filepath.Base(string(f))+".lock")
		switch {
		case err == nil:
			return func() { _ = lock.Close() }, nil // the end of the process releases it too
		case !durable.IsLocked(err):
			return nil, fmt.Errorf("unlock key file: %w", err)
		case !wait.Sleep(ctx, lockPause):
			return nil, ctx.Err()
		}
	}
}

func (f UnlockKeyFile) checkContent(dir *os.Root) error {
	name := filepath.Base(string(f))
	switch info, err := dir.Lstat(name); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case !info.Mode().IsRegular():
		return errors.New("want a regular file; for other places, use --unlock-key-command")
	case info.Size() == 0:
		return nil
	case info.Size() <= sealed.MaxUnlockText:
		text, err := durable.ReadFile(dir, name)
		if err != nil {
			return err
		}
		if _, err := sealed.ParseUnlockKeys(sealed.NewSecret(text)); err == nil {
			return nil
		}
	}
	return errors.New("it contains something else than an unlock key, and is not replaced")
}

// Store implements UnlockKeyStore.
func (f UnlockKeyFile) Store(_ context.Context, keys []string) error {
	dir, err := os.OpenRoot(filepath.Dir(string(f)))
	if err != nil {
		return fmt.Errorf("unlock key file: %w", err)
	}
	return errors.Join(durable.WriteFile(dir, filepath.Base(string(f)), []byte(unlockKeyLine(keys))), dir.Close())
}

// An UnlockKeyCommand is a line for the shell that stores its standard input.
type UnlockKeyCommand struct {
	Line string
	Env  []string
}

const (
	// commandTimeout limits one run of the command. Then it has failed.
	commandTimeout = time.Minute
	// maxCommandOutput limits what the command prints, which nobody reads, in bytes. With more it has failed.
	maxCommandOutput = 1 << 20
)

// Lock implements UnlockKeyStore. Nothing shows which commands write to the same place.
func (UnlockKeyCommand) Lock(context.Context) (release func(), err error) { return func() {}, nil }

// Store implements UnlockKeyStore.
func (c UnlockKeyCommand) Store(ctx context.Context, keys []string) error {
	args := []string{"/bin/sh", "-c", c.Line}
	if runtime.GOOS == "windows" {
		args = []string{"powershell", "-NoProfile", "-NonInteractive", "-Command", c.Line}
	}
	out, err := subprocess.Run(ctx, subprocess.Program{Args: args, Env: c.Env, Dir: ".", Stdin: unlockKeyLine(keys), Timeout: commandTimeout, MaxOutput: maxCommandOutput})
	clear(out.Stdout)
	if err == nil {
		return nil
	}
	if line := subprocess.LastLine(out.Stderr); line != "" && !sealed.MayContainUnlockKey(out.Stderr) {
		return fmt.Errorf("--unlock-key-command: %w: error output %q", err, line)
	}
	return fmt.Errorf("--unlock-key-command: %w", err)
}
