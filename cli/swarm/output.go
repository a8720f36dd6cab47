package swarm

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/durable"
)

// An output is a file that appears only when it is complete, readable only by its owner.
// It has a temporary name until commit renames it; cleanUp removes it.
type output struct {
	*os.File
	dir       *os.Root
	name      string
	force     bool
	committed bool
}

// create creates the temporary file for path. It replaces an existing file at path only
// if force is set.
func create(path string, force bool) (*output, error) {
	dir, err := os.OpenRoot(filepath.Dir(path))
	if err != nil {
		return nil, iostreams.UsageError("backup file %s: %v", path, err)
	}
	o := &output{dir: dir, name: filepath.Base(path), force: force}
	if err := o.checkFree(); err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	// The process id keeps two concurrent backups with the same name apart.
	temp := fmt.Sprintf(".%s.%d.new", o.name, os.Getpid())
	if o.File, err = durable.Create(dir, temp); err != nil {
		return nil, errors.Join(iostreams.UsageError("backup file %s: %v", path, err), dir.Close())
	}
	return o, nil
}

// checkFree returns an error if the name is taken.
func (o *output) checkFree() error {
	switch _, err := o.dir.Lstat(o.name); {
	case o.force || errors.Is(err, fs.ErrNotExist):
		return nil
	case err == nil:
		return iostreams.WithHint(iostreams.UsageError("backup file %s already exists", filepath.Join(o.dir.Name(), o.name)), "choose another name, or overwrite it with --force")
	default:
		return iostreams.UsageError("backup file: %v", err)
	}
}

// commit syncs the file and gives it its final name.
func (o *output) commit() error {
	if err := o.Sync(); err != nil {
		return fmt.Errorf("backup file %s: %w", o.name, err)
	}
	if err := o.rename(); err != nil {
		return fmt.Errorf("backup file %s: %w", o.name, err)
	}
	o.committed = true
	return durable.SyncDir(o.dir)
}

// rename gives the file its final name. Where the file system supports it, the same step
// fails if the name is taken.
func (o *output) rename() error {
	temp := filepath.Base(o.Name())
	if o.force {
		return o.dir.Rename(temp, o.name)
	}
	err := renameIfFree(o.dir, temp, o.name)
	if errors.Is(err, errors.ErrUnsupported) {
		if err := o.checkFree(); err != nil {
			return err
		}
		return o.dir.Rename(temp, o.name)
	}
	return err
}

// cleanUp closes the file, and removes it if commit was not called.
func (o *output) cleanUp() {
	temp := filepath.Base(o.Name())
	_ = o.Close() // commit has already synced the data
	if !o.committed {
		_ = o.dir.Remove(temp) // an incomplete file cannot be mistaken for a backup
	}
	_ = o.dir.Close() // closing a directory loses no data
}

// pipe writes to standard output. The backup is complete only if ctl exits with 0.
type pipe struct{ io.Writer }

func (pipe) commit() error { return nil }
func (pipe) cleanUp()      {}

// sink is the destination of an encrypted backup.
type sink interface {
	io.Writer
	// commit completes the backup. The caller always calls cleanUp.
	commit() error
	cleanUp()
}

func sinkFor(s *iostreams.Streams, path string, force bool) (sink, error) {
	if path == "-" {
		if isTerminal(iostreams.Raw(s.Out)) {
			return nil, iostreams.WithHint(iostreams.UsageError("swarm backup: standard output is a terminal, and a backup is binary data"), "name a file, or pipe the output into another command")
		}
		return pipe{s.Out}, nil
	}
	return create(path, force)
}

func isTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	return err == nil && info.Mode()&os.ModeCharDevice != 0
}
