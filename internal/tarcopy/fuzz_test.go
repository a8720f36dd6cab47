package tarcopy

import (
	"archive/tar"
	"bytes"
	"path/filepath"
	"testing"
)

// FuzzExtract checks that no archive writes outside of its destination.
func FuzzExtract(f *testing.F) {
	for _, h := range []tar.Header{
		{Name: "x/../../evil", Typeflag: tar.TypeReg}, {Name: "../..", Typeflag: tar.TypeSymlink, Linkname: "/"}, {Name: "x/a", Typeflag: tar.TypeLink, Linkname: "x/../../file"},
	} {
		var b bytes.Buffer
		w := tar.NewWriter(&b)
		if err := w.WriteHeader(&h); err != nil {
			f.Fatal(err)
		}
		f.Add(b.Bytes(), true)
	}
	f.Fuzz(func(t *testing.T, archive []byte, named bool) {
		parent := makeTree(t, map[string]string{"dst/": "", "file": "mine"})
		var source *Source
		if named {
			source = &Source{Name: "x", Directory: true}
			_ = Portable{}.Extract(bytes.NewReader(archive), filepath.Join(parent, "dst"), source, false) // may fail
		}
		_ = openRoot(t, "/").Extract(bytes.NewReader(archive), filepath.Join(parent, "dst"), source, false) // may fail
		_ = openRoot(t, filepath.Join(parent, "dst")).ExtractAll(bytes.NewReader(archive), "x")
		for _, name := range list(t, parent) {
			if name != "file=mine" && !bytes.HasPrefix([]byte(name), []byte("dst/")) {
				t.Errorf("the archive wrote %s", name)
			}
		}
	})
}
