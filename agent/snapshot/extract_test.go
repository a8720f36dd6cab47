package snapshot

import (
	"archive/tar"
	"bytes"
	"os"
	"slices"
	"strings"
	"testing"
)

func archive(t testing.TB, headers ...tar.Header) []byte {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for _, h := range headers {
		h.Uid, h.Gid, h.Mode = h.Uid+os.Getuid(), os.Getgid(), 0o700
		must(t, w.WriteHeader(&h))
		w.Write(make([]byte, h.Size))
	}
	must(t, w.Close())
	return out.Bytes()
}

func TestAnArchiveBecomesTheSnapshot(t *testing.T) {
	f := newFixture(t, plainDir(t), `mkdir d implied; echo 1 >d/a; ln d/a b; echo 22 >implied/c; ln -s /x l; mkfifo p; chmod 750 . implied
		touch -h -d @1000 . * */*; tar cf ../archive ./d b implied/c l p --no-recursion d`)
	data, err := os.ReadFile(f.from + "/../archive")
	must(t, err)
	size, err := Extract(bytes.NewReader(data), f.to, f.from, f.ids)
	if got, want := describe(t, f.to), describe(t, f.from); err != nil || size != 5 || got != want {
		t.Errorf("extracted %d bytes with the error %v:\n%swant 5 bytes:\n%s", size, err, got, want)
	}
}

type faultyArchive struct {
	data []byte
	want string
}

func faultyArchives(t testing.TB) []faultyArchive {
	good, up := archive(t, tar.Header{Name: "a", Size: 512}), tar.Header{Name: "up", Typeflag: tar.TypeSymlink, Linkname: ".."}
	return []faultyArchive{
		{nil, "no complete tar"},
		{good[:600], "no complete tar"},
		{good[:1024], "no complete tar"},
		{good[:1536], "no complete tar"},
		{bytes.Repeat([]byte("SELECT;"), 200), "no complete tar"},
		{slices.Concat(good, good), "continues"},
		{archive(t), "is empty"},
		{archive(t, tar.Header{Name: "./"}), "is empty"},
		{archive(t, tar.Header{Name: "../a"}), "leads out"},
		{archive(t, tar.Header{Name: "a", Typeflag: tar.TypeLink, Linkname: "../a"}), "leads out"},
		{archive(t, up, tar.Header{Name: "up/a"}), "symbolic links"},
		{archive(t, up, tar.Header{Name: "a", Typeflag: tar.TypeLink, Linkname: "up/a"}), "symbolic links"},
		{archive(t, tar.Header{Name: "a", Typeflag: tar.TypeChar}), "device"},
		{archive(t, tar.Header{Name: "a", Uid: 1 << 32}), "owner"},
		{archive(t, tar.Header{Name: strings.Repeat("d/", maxDepth+1)}), "levels"},
	}
}

func TestAFaultyArchiveIsRefused(t *testing.T) {
	for _, c := range faultyArchives(t) {
		dir := plainDir(t)
		_, err := Extract(bytes.NewReader(c.data), dir, dir, &HighIDs{})
		wantError(t, err, c.want)
	}
}

func FuzzExtract(f *testing.F) {
	for _, c := range faultyArchives(f) {
		f.Add(c.data)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		dir := t.TempDir()
		must(t, os.Mkdir(dir+"/to", 0o700))
		Extract(bytes.NewReader(data), dir+"/to", dir, &HighIDs{})
		if found, _ := os.ReadDir(dir); len(found) != 1 {
			t.Errorf("beside the snapshot are %v, want nothing", found)
		}
	})
}
