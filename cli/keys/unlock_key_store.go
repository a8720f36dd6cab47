package keys

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/durable"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/subprocess"
)

// An UnlockKeyStore is the place where a job keeps the unlock key.
type UnlockKeyStore interface {
	// Check returns an error if the place is known to be unusable.
	Check() error
	// CopyOthers returns the stored keys if current is not among them, and the path of a copy. They can belong to a manager that is
	// down, or to another swarm. It returns none if it cannot read the place.
	CopyOthers(current string) (others []string, copyPath string, err error)
	// Store replaces the content. It survives a power failure when Store returns.
	Store(ctx context.Context, keys []string) error
}

// unlockKeyLine returns the keys as "ctl swarm unlock" and the unlock command of a daemon read them.
func unlockKeyLine(keys []string) string { return strings.Join(keys, " ") + "\n" }

// An UnlockKeyFile is the path of a file that only its owner can read.
type UnlockKeyFile string

// Check implements UnlockKeyStore. It refuses a file that has other content than unlock keys.
func (f UnlockKeyFile) Check() error {
	return f.inDir(func(dir *os.Root, name string) error {
		_, err := readUnlockKeys(dir, name)
		return err
	})
}

// CopyOthers implements UnlockKeyStore with a file whose name ends with the time.
func (f UnlockKeyFile) CopyOthers(current string) (others []string, copyPath string, err error) {
	suffix := time.Now().UTC().Format(".20060102T150405.000Z")
	err = f.inDir(func(dir *os.Root, name string) error {
		had, err := readUnlockKeys(dir, name)
		if len(had) == 0 || slices.Contains(had, current) {
			return err
		}
		others = had
		return durable.WriteFile(dir, name+suffix, []byte(unlockKeyLine(had)))
	})
	return others, string(f) + suffix, err
}

// Store implements UnlockKeyStore.
func (f UnlockKeyFile) Store(_ context.Context, keys []string) error {
	return f.inDir(func(dir *os.Root, name string) error {
		return durable.WriteFile(dir, name, []byte(unlockKeyLine(keys)))
	})
}

func (f UnlockKeyFile) inDir(do func(dir *os.Root, name string) error) error {
	path := filepath.Clean(string(f))
	dir, err := os.OpenRoot(filepath.Dir(path))
	if err == nil {
		err = errors.Join(do(dir, filepath.Base(path)), dir.Close())
	}
	if err != nil {
		return fmt.Errorf("unlock key file %s: %w", f, err)
	}
	return nil
}

// readUnlockKeys returns the keys in a file, which may be missing or empty.
func readUnlockKeys(dir *os.Root, name string) (texts []string, err error) {
	errForeign := errors.New("it contains something else than an unlock key, and is not replaced")
	switch info, err := dir.Lstat(name); {
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil
	case err != nil:
		return nil, err
	case !info.Mode().IsRegular():
		return nil, errors.New("want a regular file; for other places, use --unlock-key-command")
	case info.Size() == 0:
		return nil, nil
	case info.Size() > sealed.MaxUnlockText:
		return nil, errForeign
	}
	text, err := durable.ReadFile(dir, name)
	if err != nil {
		return nil, err
	}
	keys, err := sealed.ParseUnlockKeys(sealed.NewSecret(text))
	if err != nil {
		return nil, errForeign
	}
	for _, key := range keys {
		texts = append(texts, string(sealed.FormatUnlockKey(key).Reveal()))
	}
	return texts, nil
}

// An UnlockKeyCommand is a line for the shell that stores its standard input.
type UnlockKeyCommand struct {
	Line string
	Env  []string
}

// maxCommandOutput limits what the command prints, which nobody reads, in bytes. With more it has failed.
const maxCommandOutput = 1 << 20

// Check implements UnlockKeyStore. Only a write shows whether the command works.
func (UnlockKeyCommand) Check() error { return nil }

// CopyOthers implements UnlockKeyStore. A command cannot be read from.
func (UnlockKeyCommand) CopyOthers(string) (others []string, copyPath string, err error) {
	return nil, "", nil
}

// Store implements UnlockKeyStore.
func (c UnlockKeyCommand) Store(ctx context.Context, keys []string) error {
	input, err := pipeWith(unlockKeyLine(keys))
	if err != nil {
		return fmt.Errorf("--unlock-key-command: %w", err)
	}
	defer func() { _ = input.Close() }() // it was only read
	out, err := subprocess.Run(ctx, subprocess.Program{
		Args: []string{"/bin/sh", "-c", c.Line}, Env: c.Env, Dir: ".", Input: input, Timeout: clusterspec.UnlockKeyWrite, Watchdog: true, MaxOutput: maxCommandOutput,
	})
	clear(out.Stdout)
	if err == nil {
		if unread, _ := io.Copy(io.Discard, input); unread == 0 {
			return nil
		}
		err = errors.New("it has not read all of its standard input, which has the key")
	}
	if !sealed.MayContainUnlockKey(out.Stderr) {
		err = fmt.Errorf("%w%s", err, subprocess.LastLine(out.Stderr).Suffix())
	}
	return fmt.Errorf("--unlock-key-command: %w", err)
}

// pipeWith returns a pipe that has a short text and no writer.
func pipeWith(text string) (*os.File, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	_, err = w.WriteString(text)
	if err := errors.Join(err, w.Close()); err != nil {
		return nil, errors.Join(err, r.Close())
	}
	return r, nil
}
