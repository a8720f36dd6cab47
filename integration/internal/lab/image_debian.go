package lab

import (
	"bytes"
	"context"
	"crypto/sha256"
	"debug/elf"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

// packageLayer returns a layer with files of a Debian package and with the libraries that they need. The
// patterns have no first slash, and a directory stands for its content.
//
// The package is not installed on this machine, where it would start a server. apt checks its signature. The
// layer is built once and stored in the cache directory of the user. To get a newer version of the package,
// delete it there.
func packageLayer(ctx context.Context, name string, patterns ...string) (v1.Layer, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return nil, err
	}
	sum := sha256.Sum256([]byte(strings.Join(patterns, "\n")))
	stored := filepath.Join(cache, "skep", "lab-images", fmt.Sprintf("%s-%x.tar.gz", name, sum[:8]))
	if _, err := os.Stat(stored); errors.Is(err, fs.ErrNotExist) {
		if err := buildLayer(ctx, stored, name, patterns); err != nil {
			return nil, fmt.Errorf("files of the Debian package %s: %w", name, err)
		}
	}
	return tarball.LayerFromFile(stored)
}

// buildLayer downloads a package and writes the layer to the file at.
func buildLayer(ctx context.Context, at, name string, patterns []string) (err error) {
	if err := os.MkdirAll(filepath.Dir(at), 0o755); err != nil {
		return err
	}
	dir, err := os.MkdirTemp(filepath.Dir(at), "build-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if err := unpack(ctx, dir, name); err != nil {
		return err
	}
	root, err := os.OpenRoot(filepath.Join(dir, "root"))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, root.Close()) }()
	entries, err := withLibraries(root.FS(), patterns)
	if err != nil {
		return err
	}
	layer, err := layerOf(entries)
	if err != nil {
		return err
	}
	complete := filepath.Join(dir, "layer")
	if err := writeCompressed(complete, layer); err != nil {
		return err
	}
	return os.Rename(complete, at)
}

func writeCompressed(path string, layer v1.Layer) error {
	data, err := layer.Compressed()
	if err != nil {
		return err
	}
	defer data.Close()
	out, err := os.Create(path)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, data)
	return errors.Join(err, out.Close())
}

// downloadAlone is downloadPackages for a system without installed packages, so it also downloads those that this machine has.
func downloadAlone(ctx context.Context, dir string, names []string) ([]string, error) {
	status := filepath.Join(dir, "status")
	if err := os.WriteFile(status, nil, 0o644); err != nil {
		return nil, err
	}
	return downloadPackages(ctx, dir, names, "-o", "Dir::State::status="+status, "-o", "Dir::State::extended_states="+status+"-extended")
}

// unpack downloads a Debian package and everything that it depends on, and unpacks their files to the
// directory root in dir.
func unpack(ctx context.Context, dir, name string) error {
	packages, err := downloadAlone(ctx, dir, []string{name})
	if err != nil {
		return err
	}
	for _, p := range packages {
		if largeUnused.MatchString(filepath.Base(p)) {
			continue
		}
		if err := commandContext(ctx, "dpkg-deb", "--extract", p, filepath.Join(dir, "root")); err != nil {
			return err
		}
	}
	return nil
}

// downloading is held while apt runs, because two updates of the lists of packages exclude each other.
var downloading sync.Mutex

// downloadPackages downloads Debian packages and those that they depend on to dir, except the ones that apt takes for
// installed. It returns the paths of the files.
func downloadPackages(ctx context.Context, dir string, names []string, options ...string) ([]string, error) {
	if err := os.MkdirAll(filepath.Join(dir, "archives", "partial"), 0o755); err != nil {
		return nil, err
	}
	args := slices.Concat([]string{"-qq", "-o", "Dir::Cache=" + dir, "-o", "Acquire::Retries=3"}, options,
		[]string{"--no-install-recommends", "--download-only", "install"}, names)
	downloading.Lock()
	defer downloading.Unlock()
	download := func() error { return commandContext(ctx, "apt-get", args...) }
	if download() != nil { // the lists of packages are missing or old
		updated := commandContext(ctx, "apt-get", "-qq", "update")
		if err := download(); err != nil {
			return nil, errors.Join(updated, err)
		}
	}
	return filepath.Glob(filepath.Join(dir, "archives", "*.deb"))
}

// largeUnused matches large packages with nothing for an image: PostgreSQL needs them for scripts of Debian
// and for its JIT compiler. Without them, unpacking takes half the time.
var largeUnused = regexp.MustCompile(`^(lib)?(perl|llvm|z3|locales)`)

// withLibraries returns the files below root that match the patterns, and the shared libraries that they
// need.
func withLibraries(root fs.FS, patterns []string) ([]entry, error) {
	names, err := matches(root, patterns)
	if err != nil {
		return nil, err
	}
	libraries, err := findLibraries(root)
	if err != nil {
		return nil, err
	}
	s := fileSet{root: root, libraries: libraries, has: map[string]bool{}}
	for _, name := range names {
		if err := s.add(name); err != nil {
			return nil, err
		}
	}
	return s.entries, nil
}

// A fileSet collects the files of a layer.
type fileSet struct {
	root      fs.FS
	libraries map[string]string // paths by name
	has       map[string]bool   // paths of the files in entries
	entries   []entry
}

// add adds a file with its libraries. A program outside of the search path also gets a link in /usr/bin.
func (s *fileSet) add(name string) error {
	if s.has[name] {
		return nil
	}
	s.has[name] = true
	e, err := copyOf(s.root, name)
	if err != nil {
		return err
	}
	s.entries = append(s.entries, e)
	if dir := path.Dir(name); path.Base(dir) == "bin" && dir != "bin" && dir != "usr/bin" {
		s.entries = append(s.entries, link("usr/bin/"+path.Base(name), "/"+name))
	}
	needed, loader, err := imports(e.data)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	for _, n := range needed {
		if s.libraries[n] == "" {
			return fmt.Errorf("%s needs the library %s, which no package has", name, n)
		}
		if err := s.add(s.libraries[n]); err != nil {
			return err
		}
	}
	if loader != "" && !s.has[loader] {
		s.has[loader] = true
		s.entries = append(s.entries, link(loader, "/"+s.libraries[path.Base(loader)]))
	}
	return nil
}

// matches returns the files that match the patterns, and those in directories that match.
func matches(root fs.FS, patterns []string) (files []string, err error) {
	for _, p := range patterns {
		found, err := fs.Glob(root, p)
		if err != nil {
			return nil, err
		}
		if len(found) == 0 {
			return nil, fmt.Errorf("no file matches %s", p)
		}
		for _, f := range found {
			err := fs.WalkDir(root, f, func(name string, d fs.DirEntry, err error) error {
				if err == nil && !d.IsDir() {
					files = append(files, name)
				}
				return err
			})
			if err != nil {
				return nil, err
			}
		}
	}
	return files, nil
}

// findLibraries returns the paths of all shared libraries by their names.
func findLibraries(root fs.FS) (map[string]string, error) {
	libraries := map[string]string{}
	for _, dir := range []string{"lib", "usr/lib"} {
		found, err := fs.Glob(root, dir+"/*-linux-gnu*/*.so*")
		if err != nil {
			return nil, err
		}
		for _, f := range found {
			libraries[path.Base(f)] = f
		}
	}
	return libraries, nil
}

// copyOf returns a copy of a file. Instead of a link, it copies the file that the link names.
func copyOf(root fs.FS, name string) (entry, error) {
	data, err := fs.ReadFile(root, name)
	if err != nil {
		return entry{}, err
	}
	info, err := fs.Stat(root, name)
	if err != nil {
		return entry{}, err
	}
	return file(name, int64(info.Mode().Perm()), string(data)), nil
}

// imports returns the names of the libraries that a program or library needs, and the path of its loader
// without the first slash. Other files need none.
func imports(data string) (libraries []string, loader string, err error) {
	if !strings.HasPrefix(data, elf.ELFMAG) {
		return nil, "", nil
	}
	program, err := elf.NewFile(strings.NewReader(data))
	if err != nil {
		return nil, "", err
	}
	for _, p := range program.Progs {
		if p.Type == elf.PT_INTERP {
			text, err := io.ReadAll(p.Open())
			if err != nil {
				return nil, "", err
			}
			loader = string(bytes.Trim(text, "/\x00"))
		}
	}
	libraries, err = program.ImportedLibraries()
	return libraries, loader, err
}
