package install

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// A file is one that the installation owns.
type file struct {
	path string
	data []byte
	mode fs.FileMode
	// editable means that an operator may have written or changed it. The installation then keeps a copy.
	editable bool
}

// An entry is a line of the list of installed files, in the format of sha256sum. The Debian package reads it too.
type entry struct{ sum, path string }

func (f file) entry() entry { return entry{fmt.Sprintf("%x", sha256.Sum256(f.data)), f.path} }

// read returns the file at a path, and its entry. The entry is zero if the file cannot be read.
func read(path string) ([]byte, entry) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, entry{}
	}
	return data, file{path: path, data: data}.entry()
}

// write replaces the file as a whole. It writes in the file's own directory, whose label of SELinux the file must get.
func (f file) write() error {
	if err := makeDirs(filepath.Dir(f.path)); err != nil {
		return err
	}
	next := f.path + ".new"
	w, err := os.OpenFile(next, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = w.Write(f.data)
	if err := errors.Join(err, w.Chmod(f.mode), w.Sync(), w.Close()); err != nil {
		return errors.Join(err, removeFile(next))
	}
	return os.Rename(next, f.path)
}

// makeDirs creates directories that every user can read, whatever the umask is.
func makeDirs(dir string) error {
	if exists(dir) {
		return nil
	}
	if err := makeDirs(filepath.Dir(dir)); err != nil {
		return err
	}
	return errors.Join(os.Mkdir(dir, 0o700), os.Chmod(dir, 0o755)) //nolint:gosec // for programs and manual pages
}

func removeFile(path string) error {
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// An installation is the files that a list names.
type installation struct {
	list string // its path
	warn func(text string)
}

// entries returns the list. During an update, it has the former and the next entry of a file.
func (in installation) entries() (all []entry, err error) {
	text, err := os.ReadFile(in.list)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for line := range strings.Lines(string(text)) {
		if sum, path, ok := strings.Cut(strings.TrimSpace(line), "  "); ok {
			all = append(all, entry{sum, path})
		}
	}
	return all, err
}

func (in installation) writeList(all []entry) error {
	var text []byte
	for _, e := range all {
		text = fmt.Appendf(text, "%s  %s\n", e.sum, e.path)
	}
	return file{path: in.list, data: text, mode: 0o644}.write()
}

// keepReplaced copies the installed file that next will replace, if it differs.
func (in installation) keepReplaced(next file, path string) error {
	listed, err := in.entries()
	if data, has := read(next.path); has != next.entry() && slices.Contains(listed, has) {
		return file{path: path, data: data, mode: next.mode}.write()
	}
	return err
}

// update writes the files that differ, and removes those that only the former version had.
func (in installation) update(files []file) error {
	former, err := in.entries()
	if err != nil {
		return err
	}
	next := make([]entry, len(files))
	for i, f := range files {
		next[i] = f.entry()
	}
	if err := in.writeList(slices.Concat(former, next)); err != nil {
		return err
	}
	for i, f := range files {
		data, has := read(f.path)
		if has == next[i] {
			continue
		}
		if has != (entry{}) && !slices.Contains(former, has) {
			if err := in.saveForeign(f, data); err != nil {
				return err
			}
		}
		if err := f.write(); err != nil {
			return err
		}
	}
	former = slices.DeleteFunc(former, func(e entry) bool { return slices.ContainsFunc(next, func(n entry) bool { return n.path == e.path }) })
	return errors.Join(in.removeFiles(former), in.writeList(next))
}

// saveForeign keeps what an operator has put at the path of f, if that is a program or a file that operators edit.
func (in installation) saveForeign(f file, data []byte) error {
	saved := file{path: f.path + ".saved", data: data, mode: 0o600}
	text := fmt.Sprintf("%s had other content, which is now in %s", f.path, saved.path)
	switch {
	case f.editable:
		text += `; "systemctl edit skep" makes changes that last`
	case f.mode&0o100 != 0:
		saved.mode = 0o700
	default:
		return nil
	}
	err := saved.write()
	if err == nil {
		in.warn(text)
	}
	return err
}

// removeFiles removes files, except those that an operator has changed.
func (in installation) removeFiles(all []entry) error {
	var errs []error
	seen := map[string]bool{}
	for _, e := range all {
		if seen[e.path] {
			continue
		}
		seen[e.path] = true
		errs = append(errs, removeFile(e.path+".new"))
		if _, has := read(e.path); slices.Contains(all, has) {
			errs = append(errs, removeFile(e.path))
		} else if exists(e.path) {
			in.warn(e.path + " was changed after its installation, and stays")
		}
	}
	return errors.Join(errs...)
}
