package release

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/testenv"
)

func keygen(t testing.TB, args ...string) {
	t.Helper()
	testenv.Need(t, "ssh-keygen")
	if out, err := exec.Command("ssh-keygen", args...).CombinedOutput(); err != nil {
		t.Fatalf("ssh-keygen %v: %v: %s", args, err, out)
	}
}

func read(t testing.TB, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func write(t testing.TB, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// newKey returns the file of a private key, and the trust in it.
func newKey(t testing.TB, kind string) (string, Trust) {
	t.Helper()
	key := filepath.Join(t.TempDir(), "key")
	keygen(t, "-q", "-t", kind, "-N", "", "-f", key)
	trust, err := TrustKeys([]byte(read(t, key+".pub")))
	if err != nil {
		t.Fatal(err)
	}
	return key, trust
}

func sign(t testing.TB, dir, key, namespace string) {
	t.Helper()
	os.Remove(filepath.Join(dir, signatureFile))
	keygen(t, "-Y", "sign", "-n", namespace, "-f", key, filepath.Join(dir, listFile))
}

var fileNames = []string{
	"ctl_linux_amd64.gz", "ctl_linux_arm64.gz", "skep_0.1.0~rc1_amd64.deb", "skep_0.1.0~rc1_arm64.deb", "skep-0.1.0~rc1.x86_64.rpm", "skep-0.1.0~rc1.aarch64.rpm",
}

// newRelease returns the folder of a signed release, whose files contain their names.
func newRelease(t testing.TB, key string) string {
	t.Helper()
	dir, list := t.TempDir(), ""
	files := map[string]string{versionFile: "v0.1.0-rc1\n"}
	for _, name := range fileNames {
		files[name] = name
	}
	for name, text := range files {
		write(t, filepath.Join(dir, name), text)
		list += fmt.Sprintf("%x  %s\n", sha256.Sum256([]byte(text)), name)
	}
	write(t, filepath.Join(dir, listFile), list)
	sign(t, dir, key, namespace)
	return dir
}

func TestTheFilesOfASignedReleaseAreFetchedFromAFolderAndAURL(t *testing.T) {
	for _, kind := range []string{"ed25519", "ecdsa"} {
		key, trust := newKey(t, kind)
		dir := newRelease(t, key)
		server := httptest.NewServer(http.FileServer(http.Dir(dir)))
		defer server.Close()
		for _, place := range []string{dir, server.URL + "/"} {
			r, err := Open(t.Context(), place, trust)
			if err != nil || r.Version != "v0.1.0-rc1" {
				t.Fatalf("%s: got %+v, %v", place, r, err)
			}
			for i, want := range fileNames {
				path, err := r.Fetch(t.Context(), []Format{OneFile, Deb, RPM}[i/2], []string{"amd64", "arm64"}[i%2], t.TempDir())
				if err != nil || read(t, path) != want {
					t.Errorf("%s: got the file %s, %v; want %s", place, path, err, want)
				}
			}
		}
	}
}

func TestAChangedReleaseIsRefused(t *testing.T) {
	key, trust := newKey(t, "ed25519")
	foreign, _ := newKey(t, "ed25519")
	for name, c := range map[string]struct {
		change func(dir string)
		want   string
	}{
		"program": {func(dir string) { write(t, dir+"/ctl_linux_amd64.gz", "other") }, "ctl_linux_amd64.gz differs from its sum"},
		"version": {func(dir string) { write(t, dir+"/VERSION", "v9.0.0\n") }, "VERSION differs from its sum"},
		"list":    {func(dir string) { write(t, dir+"/SHA256SUMS", read(t, dir+"/SHA256SUMS")+"\n") }, "the signature does not fit SHA256SUMS"},
		"foreign key that the folder lists": {func(dir string) {
			sign(t, dir, foreign, namespace)
			write(t, dir+"/skep.signers", "release@skep "+read(t, foreign+".pub"))
		}, "signed with the unknown key SHA256:"},
		"signature for another purpose": {func(dir string) { sign(t, dir, key, "git") }, "the signature does not fit"},
		"empty signature":               {func(dir string) { write(t, dir+"/SHA256SUMS.sig", "") }, "no signature of ssh-keygen"},
		"no signature":                  {func(dir string) { os.Remove(dir + "/SHA256SUMS.sig") }, "it is not signed"},
		"no list":                       {func(dir string) { os.Remove(dir + "/SHA256SUMS") }, "read SHA256SUMS"},
		"endless list":                  {func(dir string) { write(t, dir+"/SHA256SUMS", strings.Repeat("\n", maxText+1)) }, "has more than"},
	} {
		dir, into := newRelease(t, key), t.TempDir()
		c.change(dir)
		r, err := Open(t.Context(), dir, trust)
		if err == nil {
			_, err = r.Fetch(t.Context(), OneFile, "amd64", into)
		}
		if left, _ := os.ReadDir(into); err == nil || !strings.Contains(err.Error(), c.want) || len(left) > 0 {
			t.Errorf("%s: got %v and the files %v, want %q and none", name, err, left, c.want)
		}
	}
}

func TestWithoutAKeyOnlyUnsignedOpensARelease(t *testing.T) {
	key, _ := newKey(t, "ed25519")
	dir := newRelease(t, key)
	write(t, dir+"/skep.signers", "release@skep "+read(t, key+".pub"))
	if _, err := Open(t.Context(), dir, Trust{}); !errors.Is(err, ErrNoKey) {
		t.Errorf("got %v, want %v", err, ErrNoKey)
	}
	os.Remove(dir + "/SHA256SUMS.sig")
	write(t, dir+"/ctl_linux_amd64.gz", "cut")
	r, err := Open(t.Context(), dir, Trust{Unsigned: true})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := r.Fetch(t.Context(), OneFile, "amd64", t.TempDir()); err == nil {
		t.Error("a file that differs from its sum was fetched")
	}
	if _, err := r.Fetch(t.Context(), OneFile, "riscv64", t.TempDir()); err == nil || !strings.Contains(err.Error(), "lists 0 files ctl_linux_riscv64.gz") {
		t.Errorf("got %v for an architecture without a file", err)
	}
}

func TestAServerCannotAnswerWithAnotherSignedVersion(t *testing.T) {
	key, trust := newKey(t, "ed25519")
	if _, err := open(t.Context(), newRelease(t, key), "v0.2.0", trust); err == nil || !strings.Contains(err.Error(), "it has the version v0.1.0-rc1, want v0.2.0") {
		t.Errorf("got %v", err)
	}
}

func TestErrorsContainNoPasswordOfAURL(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) }))
	defer server.Close()
	for _, password := range []string{"hunter2", "hunter2/%zz"} {
		_, err := Open(t.Context(), strings.Replace(server.URL, "//", "//anna:"+password+"@", 1), Trust{Unsigned: true})
		if err == nil || strings.Contains(err.Error(), "hunter2") || !strings.Contains(err.Error(), server.URL) {
			t.Errorf("got %v, want the URL without its password", err)
		}
	}
}

func TestNamesLeadToPlaces(t *testing.T) {
	t.Chdir(t.TempDir())
	os.Mkdir("v0.3.0", 0o700)
	for name, want := range map[string][2]string{
		"v0.1.0": {Published + "/download/v0.1.0", "v0.1.0"}, "latest": {Published + "/latest/download"},
		"0.1.0": {Published + "/download/v0.1.0", "v0.1.0"}, "0.1": {"0.1"},
		"v0.3.0": {"v0.3.0"}, "v0.1": {"v0.1"}, "v0.1.0-4-g7fa45f0": {"v0.1.0-4-g7fa45f0"}, "https://mirror.example/skep": {"https://mirror.example/skep"},
	} {
		if place, version := Locate(name); [2]string{place, version} != want {
			t.Errorf("%s: got %q and %q, want %q", name, place, version, want)
		}
	}
}

func TestTheVersionOfACommitHasNoRelease(t *testing.T) {
	for version, want := range map[string]bool{
		"v0.2.0": true, "v0.2.0-rc1": true, "v0.2.0-rc.0": true,
		"v0.2.0-0": false, "v0.2.0-0.20261226230049-2779dd64b918": false, "v0.0.0-20261226230049-2779dd64b918": false, "v0.2.0+dirty": false, "dev": false,
	} {
		if got := IsVersion(version); got != want {
			t.Errorf("IsVersion(%s) = %t, want %t", version, got, want)
		}
	}
}

func TestKeysAreReadFromPublicKeysAndListsOfSigners(t *testing.T) {
	key, _ := newKey(t, "ed25519")
	public := strings.TrimSpace(read(t, key+".pub"))
	for text, want := range map[string]int{
		public: 1, "release@skep " + public: 1, "# keys\r\n\r\n" + `release@skep namespaces="skep-release" ` + public + "\r\n" + public: 2,
		"": 0, "anna@example " + public: 0, `release@skep valid-before="20200101" ` + public: 0, `release@skep namespaces="git" ` + public: 0, read(t, key): 0,
	} {
		got, err := TrustKeys([]byte(text))
		if len(got.keys) != want || (err == nil) != (want > 0) || err != nil && strings.Contains(err.Error(), "PRIVATE") {
			t.Errorf("%.40q: got %d keys, %v; want %d", text, len(got.keys), err, want)
		}
	}
}

func TestLaterVersionsAreNewer(t *testing.T) {
	order := []string{"v0.0.0-20261223034703-f9170e3bf2f6", "v0.1.0-rc1", "v0.1.0-rc1-3-g7fa45f0", "v0.1.0", "v0.1.0-9-gffffff0", "v0.1.0-10-g1c3100c-dirty", "v0.9.0", "v0.10.0"}
	for i, a := range order {
		for k, b := range order {
			if got, ok := Compare(a, b); !ok || got != min(1, max(-1, i-k)) {
				t.Errorf("Compare(%s, %s) = %d, %t", a, b, got, ok)
			}
		}
	}
	if _, ok := Compare("dafcc251", "v0.1.0"); ok {
		t.Error("the hash of a commit has an order")
	}
}

func FuzzList(f *testing.F) {
	sum := strings.Repeat("0a", 32)
	for _, seed := range []string{sum + "  VERSION\r\n\n" + sum + " *a.gz", sum + "  ../x", sum + "  a\n" + sum + "  a"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		sums, _ := parseList(text)
		for name := range sums {
			if !filepath.IsLocal(name) || filepath.Base(name) != name {
				t.Errorf("the name %q leads out of the folder", name)
			}
		}
	})
}

func FuzzSignature(f *testing.F) {
	key, trust := newKey(f, "ed25519")
	dir := newRelease(f, key)
	f.Add([]byte(read(f, key+".pub")), []byte(read(f, dir+"/SHA256SUMS.sig")))
	f.Fuzz(func(t *testing.T, keys, signature []byte) {
		TrustKeys(keys)
		if trust.verify([]byte("a list that nobody has signed"), signature) == nil {
			t.Error("the signature was accepted")
		}
	})
}
