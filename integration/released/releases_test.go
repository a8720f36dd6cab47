package released

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/manager/store"
)

// A release is a directory in testdata with what released versions offered and stored.
type release struct {
	*testing.T
	dir string
}

// eachRelease runs a test for every released version. The tests run in parallel.
func eachRelease(t *testing.T, test func(r release)) {
	t.Helper()
	each(t, releases(t), test)
}

// previousRelease returns the release at the floor. Only its programs must keep working.
func previousRelease(t *testing.T) release {
	return release{t, "testdata/v" + featurelevel.FloorVersion + ".0"}
}

// eachSwarm runs a test for every stored swarm: those of the released versions, and those that went through several versions.
func eachSwarm(t *testing.T, test func(r release)) {
	t.Helper()
	states, err := filepath.Glob("testdata/*/state")
	if err != nil || len(states) < 2 {
		t.Fatalf("stored swarms: %q, %v; want at least 2", states, err)
	}
	for i, state := range states {
		states[i] = filepath.Dir(state)
	}
	each(t, states, test)
}

func each(t *testing.T, dirs []string, test func(r release)) {
	t.Helper()
	t.Parallel()
	for _, dir := range dirs {
		t.Run(filepath.Base(dir), func(t *testing.T) {
			t.Parallel()
			test(release{t, dir})
		})
	}
}

// releases returns the directory of each released version.
func releases(t *testing.T) (dirs []string) {
	t.Helper()
	outputs, err := filepath.Glob("testdata/*/output")
	if err != nil || len(outputs) < 2 {
		t.Fatalf("released versions: %q, %v; want at least 2", outputs, err)
	}
	for _, output := range outputs {
		dirs = append(dirs, filepath.Dir(output))
	}
	return dirs
}

// path returns the path of a file of the release.
func (r release) path(parts ...string) string {
	return filepath.Join(append([]string{r.dir}, parts...)...)
}

// has reports whether the release has a file. Older releases did not write all kinds of files.
func (r release) has(parts ...string) bool {
	_, err := os.Stat(r.path(parts...))
	return err == nil
}

// glob returns the names of the files in a directory of the release that match a pattern. There must be one.
func (r release) glob(dir, pattern string) []string {
	r.Helper()
	names, err := fs.Glob(os.DirFS(r.path(dir)), pattern)
	if err != nil || len(names) == 0 {
		r.Fatalf("%s: no such file: %v", r.path(dir, pattern), err)
	}
	return names
}

func (r release) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r release) read(parts ...string) []byte {
	r.Helper()
	data, err := os.ReadFile(r.path(parts...))
	if err != nil {
		r.Fatal(err)
	}
	return data
}

// table returns the rows of a table. Each has the given number of columns; empty ones at its end may
// be missing in the file.
func (r release) table(columns int, parts ...string) (rows [][]string) {
	r.Helper()
	for line := range strings.Lines(string(r.read(parts...))) {
		row := strings.Split(strings.TrimSuffix(line, "\n"), "\t")
		for len(row) < columns {
			row = append(row, "")
		}
		if len(row) > columns {
			r.Fatalf("%s: %q: want %d columns", r.path(parts...), line, columns)
		}
		rows = append(rows, row)
	}
	if len(rows) == 0 {
		r.Fatalf("%s is empty", r.path(parts...))
	}
	return rows
}

// state returns the state that the release computed from its whole log.
func (r release) state() *store.Snapshot {
	r.Helper()
	s := store.New()
	if err := s.Restore(bytes.NewReader(r.read("made", "log.state"))); err != nil {
		r.Fatal(err)
	}
	return s.Snapshot()
}

// savedAt returns the time at which the release wrote its files.
func (r release) savedAt() time.Time {
	r.Helper()
	return r.state().LogTime()
}
