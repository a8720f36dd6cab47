package tarcopy

import (
	"archive/tar"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"runtime"
)

const onWindows = runtime.GOOS == "windows"

// Portable copies the files of this machine on any system. Its paths are absolute and have slashes. An archive may be hostile;
// unlike with a Tree, the processes that can change the files must not be.
type Portable struct {
	// Warn gets a message for each link that Extract leaves out. Required.
	Warn func(string)
}

// Archive is like [Tree.Archive]. Windows has neither modes nor numeric owners, so its files get mode 0755 and belong to root.
func (Portable) Archive(to io.Writer, name string, follow bool, begin func(Source) error) error {
	file, stat := filepath.Clean(name), os.Lstat
	if follow || namesDirectory(name) {
		stat = os.Stat
	}
	info, err := stat(file)
	switch {
	case err != nil:
		return err
	case !info.IsDir() && namesDirectory(name):
		return fmt.Errorf("%s is not a directory", name)
	case isSpecial(info):
		return fmt.Errorf("%s is a device, a pipe or a socket", name)
	}
	source := SourceOf(name[len(filepath.VolumeName(name)):], info.IsDir())
	if err := begin(source); err != nil {
		return err
	}
	return writeArchive(to, func(w *tar.Writer) error { return addPath(w, file, source.Name, info) })
}

func isSpecial(info fs.FileInfo) bool {
	return info.Mode()&(fs.ModeDevice|fs.ModeNamedPipe|fs.ModeSocket) != 0
}

// addPath adds a file under a name, with everything below it.
func addPath(w *tar.Writer, file, name string, info fs.FileInfo) error {
	h, err := headerOf(file, name, info)
	if err != nil {
		return err
	}
	if h.Typeflag == tar.TypeReg {
		f, err := os.Open(file)
		if err != nil {
			return err
		}
		defer f.Close()
		return writeEntry(w, h, f)
	}
	if err := w.WriteHeader(h); err != nil || h.Typeflag != tar.TypeDir {
		return err
	}
	children, err := os.ReadDir(file)
	if err != nil {
		return err
	}
	for _, child := range children {
		at := filepath.Join(file, child.Name())
		info, err := os.Lstat(at) // the size in a directory of Windows can be an old one
		if err == nil && !isSpecial(info) {
			err = addPath(w, at, path.Join(name, child.Name()), info)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func headerOf(file, name string, info fs.FileInfo) (*tar.Header, error) {
	h := &tar.Header{Name: name, Mode: 0o755, ModTime: info.ModTime(), Format: tar.FormatPAX}
	if !onWindows {
		own, err := tar.FileInfoHeader(info, "")
		if err != nil {
			return nil, err
		}
		h.Mode, h.Uid, h.Gid = own.Mode, own.Uid, own.Gid
	}
	// On Windows, a junction is irregular, and so is a file of OneDrive. Only the junction has a target.
	if info.Mode()&(fs.ModeSymlink|fs.ModeIrregular) != 0 {
		if target, err := os.Readlink(file); err == nil || info.Mode()&fs.ModeSymlink != 0 {
			h.Typeflag, h.Linkname = tar.TypeSymlink, filepath.ToSlash(target)
			return h, err
		}
	}
	if info.IsDir() {
		h.Typeflag, h.Name = tar.TypeDir, name+"/"
	} else {
		h.Typeflag, h.Size = tar.TypeReg, info.Size()
	}
	return h, nil
}
