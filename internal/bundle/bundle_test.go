package bundle

import (
	"archive/zip"
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/internal/testenv"
)

const (
	firstID  = "00000000000000a1"
	secondID = "00000000000000b2"
)

// oneFile returns a program whose runtime has the id and a runc with the content.
func oneFile(t *testing.T, id string, runc []byte) string {
	t.Helper()
	var archive bytes.Buffer
	w := zip.NewWriter(&archive)
	f, err := w.CreateHeader(&zip.FileHeader{Name: "runc"}) // not compressed
	must(t, err)
	_, err = f.Write(runc)
	must(t, errors.Join(err, w.SetComment("skep-runtime "+id), w.Close()))
	path := filepath.Join(t.TempDir(), "ctl")
	must(t, os.WriteFile(path, append([]byte("\x7fELF and the code of ctl"), archive.Bytes()...), 0o600))
	return path
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantEntries(t *testing.T, dir string, want ...string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	must(t, err)
	var got []string
	for _, e := range entries {
		got = append(got, e.Name())
	}
	if !slices.Equal(got, want) {
		t.Errorf("%s has %q, want %q", dir, got, want)
	}
}

func TestARuntimeIsUnpackedOnceAlsoAfterAnInterruption(t *testing.T) {
	parent, program := t.TempDir(), oneFile(t, firstID, []byte("code"))
	must(t, errors.Join(os.Mkdir(filepath.Join(parent, partial), 0o700), os.WriteFile(filepath.Join(parent, partial, "runc"), []byte("co"), 0o600)))
	var files []os.FileInfo
	for range 2 {
		dir, err := Unpack(program, []string{parent})
		must(t, err)
		data, err := os.ReadFile(filepath.Join(dir, "runc"))
		must(t, err)
		info, err := os.Stat(filepath.Join(dir, "runc"))
		must(t, err)
		if files = append(files, info); string(data) != "code" || info.Mode() != 0o700 || !os.SameFile(info, files[0]) {
			t.Errorf("runc has %q and the mode %v, want the one program", data, info.Mode())
		}
	}
	wantEntries(t, parent, firstID)
}

func TestAProgramWithoutARuntimeSaysSo(t *testing.T) {
	for name, program := range map[string]string{"a plain build": Self, "another archive": oneFile(t, "../../etc", nil)} {
		if _, err := Unpack(program, []string{t.TempDir()}); !errors.Is(err, ErrNone) {
			t.Errorf("%s: got the error %v, want %v", name, err, ErrNone)
		}
		if Contains(program) {
			t.Errorf("%s contains a runtime", name)
		}
	}
	if !Contains(oneFile(t, "0000000000000001", nil)) {
		t.Error("the one file contains no runtime")
	}
}

func TestADamagedRuntimeLeavesNothing(t *testing.T) {
	parent, program := t.TempDir(), oneFile(t, firstID, []byte("correct"))
	data, err := os.ReadFile(program)
	must(t, err)
	must(t, os.WriteFile(program, bytes.Replace(data, []byte("correct"), []byte("corrupt"), 1), 0o600))
	if _, err := Unpack(program, []string{parent}); !errors.Is(err, zip.ErrChecksum) {
		t.Errorf("got the error %v, want %v", err, zip.ErrChecksum)
	}
	wantEntries(t, parent)
}

func TestUnpackRefusesNoexec(t *testing.T) {
	testenv.Need(t, testenv.Root)
	noexec, other, program := t.TempDir(), t.TempDir(), oneFile(t, firstID, nil)
	must(t, unix.Mount("tmpfs", noexec, "tmpfs", unix.MS_NOEXEC, ""))
	defer func() { must(t, unix.Unmount(noexec, unix.MNT_DETACH)) }()
	if _, err := Unpack(program, []string{noexec}); err == nil || !strings.Contains(err.Error(), noexec+" is mounted with noexec") {
		t.Errorf("got the error %v, want one that names the mount", err)
	}
	if _, err := Locate(program, []string{noexec + "/runtime"}); err == nil {
		t.Error("Locate has accepted a directory below the mount")
	}
	if dir, err := Locate(program, []string{noexec, other + "/runtime"}); err != nil || dir != filepath.Join(other, "runtime", firstID) {
		t.Errorf("Locate with a second place: got %s, %v", dir, err)
	}
	wantEntries(t, other)
	if dir, err := Unpack(program, []string{noexec, other}); err != nil || dir != filepath.Join(other, firstID) {
		t.Errorf("with a second place: got %s, %v", dir, err)
	}
}

func TestARuntimeStaysWhileAProcessRunsFromIt(t *testing.T) {
	shell, err := os.ReadFile("/bin/sh")
	must(t, err)
	parent := filepath.Join(t.TempDir(), "link")
	must(t, os.Symlink(t.TempDir(), parent))
	parents := []string{parent, filepath.Join(parent, "..", "missing")}
	first, err := Unpack(oneFile(t, firstID, shell), parents)
	must(t, err)
	second, err := Unpack(oneFile(t, secondID, nil), parents)
	must(t, err)
	shim := exec.CommandContext(t.Context(), filepath.Join(first, "runc"))
	shim.Args[0] = "sh"
	input, err := shim.StdinPipe()
	must(t, errors.Join(err, shim.Start()))

	must(t, RemoveUnused(parents, second))
	wantEntries(t, parent, firstID, secondID)
	must(t, errors.Join(input.Close(), shim.Wait()))
	must(t, errors.Join(os.Mkdir(filepath.Join(parent, "notes"), 0o700), RemoveUnused(parents, second)))
	wantEntries(t, parent, secondID, "notes")
}
