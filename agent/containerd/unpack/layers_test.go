package unpack_test

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/containerd/containerd/v2/pkg/archive"
	"github.com/containerd/continuity/sysx"

	"github.com/skep-project/skep/internal/tarcopy"
	"github.com/skep-project/skep/internal/testenv"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// archiveOf returns a layer. The content of each file is its name, repeated.
func archiveOf(t testing.TB, entries ...tar.Header) []byte {
	t.Helper()
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, h := range entries {
		h.Format = tar.FormatPAX
		must(t, w.WriteHeader(&h))
		_, err := w.Write(bytes.Repeat([]byte(h.Name), int(h.Size)/len(h.Name)+1)[:h.Size])
		must(t, err)
	}
	must(t, w.Close())
	return b.Bytes()
}

func pick[T any](rng *rand.Rand, values ...T) T { return values[rng.IntN(len(values))] }

// The values of the attributes security.capability (CAP_NET_RAW) and system.posix_acl_default (with an entry for the user 7).
const (
	capability = "\x01\x00\x00\x02\x00\x20\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00"
	defaultACL = "\x02\x00\x00\x00\x01\x00\x07\x00\xff\xff\xff\xff\x02\x00\x05\x00\x07\x00\x00\x00\x04\x00\x05\x00\xff\xff\xff\xff" +
		"\x10\x00\x05\x00\xff\xff\xff\xff\x20\x00\x00\x00\xff\xff\xff\xff"
)

// randomLayer returns entries with few different names, so that the layers of an image meet. Without odd, it returns only what
// image builders write.
func randomLayer(rng *rand.Rand, lowest, odd bool) (entries []tar.Header) {
	dirs, files, taken := []string{"."}, []string{}, map[string]bool{}
	for range 1 + rng.IntN(25) {
		dir, name := pick(rng, dirs...), pick(rng, "a", "b", "c", "d", "ä e", strings.Repeat("long", 30))
		oddNow := odd && rng.IntN(8) == 0
		if oddNow && rng.IntN(2) == 0 {
			dir = path.Join(dir, pick(rng, "a", "b", "a/b", "..")) // can be missing, or a link
		}
		at := path.Join(dir, name)
		if taken[at] && !oddNow {
			continue
		}
		taken[at] = true
		h := tar.Header{
			Name: pick(rng, "", "./", "/") + at, Uid: pick(rng, 0, 33, 100_000), Gid: pick(rng, 0, 8),
			Mode: pick[int64](rng, 0o644, 0o755, 0o1777, 0o2775, 0o4711, 0), ModTime: time.Unix(pick[int64](rng, 0, 1e9, 15e8), pick[int64](rng, 0, 123456789)),
		}
		attribute := pick(rng, nil, nil, map[string]string{"SCHILY.xattr.user.note": name})
		switch kind := rng.IntN(12); {
		case oddNow && kind < 4:
			h.Typeflag, h.Devmajor, h.Devminor = pick[byte](rng, tar.TypeFifo, tar.TypeChar), 1, 3
		case oddNow && kind < 6:
			h.Typeflag, h.ModTime = tar.TypeReg, time.Unix(pick[int64](rng, -5, 1e9), 0)
			h.PAXRecords = map[string]string{"SCHILY.xattr." + pick(rng, "trusted.overlay.redirect", "com.apple.provenance"): "/a"}
		case kind < 4:
			h.Typeflag, h.Name, dirs = tar.TypeDir, h.Name+"/", append(dirs, at)
			h.PAXRecords = pick(rng, attribute, attribute, map[string]string{"SCHILY.xattr.system.posix_acl_default": defaultACL})
		case kind == 4:
			h.Typeflag, h.Linkname = tar.TypeSymlink, pick(rng, "a", "/b", "../c", ".", "/")
		case kind == 5 && len(files) > 0:
			h.Typeflag, h.Linkname, h.PAXRecords = tar.TypeLink, pick(rng, files...), attribute
		case kind == 6 && (!lowest || oddNow):
			h.Typeflag, h.Name = tar.TypeReg, path.Join(dir, ".wh."+name)
		case kind == 7 && (!lowest || oddNow):
			h.Typeflag, h.Name = tar.TypeReg, path.Join(dir, ".wh..wh..opq")
		default:
			h.Typeflag, h.Size, files = tar.TypeReg, pick[int64](rng, 0, 5, 700, 70_000), append(files, at)
			h.PAXRecords = pick(rng, attribute, attribute, map[string]string{"SCHILY.xattr.security.capability": capability})
		}
		entries = append(entries, h)
	}
	return entries
}

// describe returns everything that a container can see of the files in a directory.
func describe(t testing.TB, root string) map[string]string {
	t.Helper()
	files, firstNames := map[string]string{}, map[uint64]string{}
	must(t, filepath.Walk(root, func(name string, info fs.FileInfo, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil // overlayfs lists a whiteout in a directory that only one layer has
		} else if err != nil {
			return err
		}
		at, s := "."+strings.TrimPrefix(name, root), info.Sys().(*syscall.Stat_t)
		if firstNames[s.Ino] == "" {
			firstNames[s.Ino] = at
		}
		changed := info.ModTime().UTC().String()
		if age := time.Since(info.ModTime()); age > -time.Minute && age < time.Hour {
			changed = "now"
		}
		text := fmt.Sprintf("%v %d:%d device %d, changed %s, file of %s", info.Mode(), s.Uid, s.Gid, s.Rdev, changed, firstNames[s.Ino])
		if target, err := os.Readlink(name); err == nil {
			text += " -> " + target
		}
		if info.Mode().IsRegular() {
			content, err := os.ReadFile(name)
			must(t, err)
			text += fmt.Sprintf(" content %.4x", sha256.Sum256(content))
		}
		keys, err := sysx.LListxattr(name)
		for _, key := range slices.Sorted(slices.Values(keys)) {
			value, err := sysx.LGetxattr(name, key)
			must(t, err)
			text += fmt.Sprintf(" %s=%q", key, value)
		}
		files[at] = text
		return err
	}))
	return files
}

func wantSameFiles(t testing.TB, got, want map[string]string) {
	t.Helper()
	all := maps.Clone(got)
	maps.Copy(all, want)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if got[name] != want[name] {
			t.Errorf("%s:\n got %s\nwant %s", name, got[name], want[name])
		}
	}
}

// compareExtraction returns the error of ExtractLayer. Without one, the files must be those that containerd writes.
func compareExtraction(t testing.TB, layer []byte, lowest bool) error {
	t.Helper()
	parent := t.TempDir()
	ours, theirs := filepath.Join(parent, "ours"), filepath.Join(parent, "theirs")
	must(t, errors.Join(os.Mkdir(ours, 0o755), os.Mkdir(theirs, 0o755), os.WriteFile(filepath.Join(theirs, "a"), []byte("mine"), 0o600)))
	outside := describe(t, theirs)
	tree, err := tarcopy.OpenRoot(ours)
	must(t, err)
	defer tree.Close()
	err = tree.ExtractLayer(bytes.NewReader(layer), lowest)
	wantSameFiles(t, describe(t, theirs), outside)
	if names, _ := os.ReadDir(parent); len(names) != 2 {
		t.Errorf("the layer wrote outside of its directory: %v", names)
	}
	if err != nil {
		return err
	}
	var options []archive.ApplyOpt
	if !lowest {
		options = append(options, archive.WithConvertWhiteout(archive.OverlayConvertWhiteout))
	}
	must(t, os.Remove(filepath.Join(theirs, "a")))
	if _, err := archive.Apply(t.Context(), theirs, bytes.NewReader(layer), options...); err != nil {
		t.Fatalf("the layer was extracted, but containerd refuses it: %v", err)
	}
	wantSameFiles(t, describe(t, ours), describe(t, theirs))
	return nil
}

func TestAnExtractedLayerHasTheFilesThatContainerdWrites(t *testing.T) {
	testenv.Need(t, testenv.Root)
	for seed := range uint64(400) {
		lowest, odd := seed%4 == 0, seed%3 == 0
		entries := randomLayer(rand.New(rand.NewPCG(seed, 0)), lowest, odd)
		if err := compareExtraction(t, archiveOf(t, entries...), lowest); err != nil && !odd {
			t.Errorf("a usual layer is left to containerd: %v", err)
		}
		if t.Failed() {
			t.Fatalf("seed %d", seed)
		}
	}
}

func FuzzExtractLayer(f *testing.F) {
	testenv.Need(f, testenv.Root)
	dir := tar.Header{Name: "d/", Typeflag: tar.TypeDir, Mode: 0o755}
	for _, entries := range [][]tar.Header{
		{dir, {Name: "d/f", Typeflag: tar.TypeReg, Size: 3}, {Name: "g", Typeflag: tar.TypeLink, Linkname: "d/f"}, {Name: "d/f", Typeflag: tar.TypeReg, Size: 1}},
		{dir, {Name: "d/.wh.f", Typeflag: tar.TypeReg}, {Name: "d/.wh..wh..opq", Typeflag: tar.TypeReg}, dir},
		{dir, {Name: "d/e/"}, {Name: "x"}, {Name: "d/x", Size: 1}, {Name: "l", Typeflag: tar.TypeSymlink, Linkname: "d/e"}, {Name: "h", Typeflag: tar.TypeLink, Linkname: "l/../x"}},
		{dir, {Name: "d/.wh...", Typeflag: tar.TypeReg}},
		{{Name: "../theirs/a", Typeflag: tar.TypeReg, Size: 1}},
		{{Name: "l", Typeflag: tar.TypeSymlink, Linkname: "../theirs"}, {Name: "l/a", Typeflag: tar.TypeReg, Size: 1}},
		{{Name: "l", Typeflag: tar.TypeSymlink, Linkname: "../theirs"}, {Name: "l/", Typeflag: tar.TypeDir, Mode: 0o777}},
		{{Name: "l", Typeflag: tar.TypeSymlink, Linkname: "../theirs/a"}, {Name: "l", Typeflag: tar.TypeReg, Size: 1}},
		{{Name: "l", Typeflag: tar.TypeSymlink, Linkname: "../theirs/a"}, {Name: "h", Typeflag: tar.TypeLink, Linkname: "l", Mode: 0o777}},
	} {
		f.Add(archiveOf(f, entries...), false)
	}
	f.Fuzz(func(t *testing.T, layer []byte, lowest bool) {
		_ = compareExtraction(t, layer, lowest) // containerd gets a layer that fails
	})
}
