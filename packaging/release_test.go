package packaging

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// newRelease returns a repository whose build.sh writes only what release.sh signs, and a key.
func newRelease(t *testing.T) (dir, key string) {
	t.Helper()
	dir, key = newRepository(t, "tools/version.sh", "packaging/release/release.sh", ".gitignore"), t.TempDir()+"/key"
	run(t, dir, need(t, "ssh-keygen"), "-q", "-t", "ed25519", "-N", "", "-f", key)
	writeProgram(t, dir+"/packaging/release/build.sh", `echo "$1" $(ls) >"$3/SHA256SUMS" && echo "release@skep $2" >"$3/skep.signers"`)
	write(t, dir+"/"+versionFile, "v0.1.0\n")
	commit(t, dir)
	return dir, key
}

func TestAReleaseIsSignedAndHasOnlyTheFilesOfItsCommit(t *testing.T) {
	t.Parallel()
	dir, key := newRelease(t)
	write(t, dir+"/ignored.prof", "")
	run(t, dir, "packaging/release/release.sh", "--key", key, "bin/first")
	if got, want := read(t, dir+"/bin/first/SHA256SUMS"), "v0.1.0 internal packaging tools\n"; got != want {
		t.Errorf("the build had %q, want %q", got, want)
	}
	run(t, dir+"/bin/first", "sh", "-c", "ssh-keygen -Y verify -f skep.signers -I release@skep -n skep-release -s SHA256SUMS.sig <SHA256SUMS")

	run(t, dir, "packaging/release/release.sh", "--unsigned-for", "bin/first/skep.signers", "bin/second")
	if got, _ := try(t, dir+"/bin", "env", "LC_ALL=C", "diff", "first", "second"); got != "Only in first: SHA256SUMS.sig" {
		t.Errorf("a build with the public key differs: %s", got)
	}
}

func TestAReleaseThatIsRefusedLeavesNothing(t *testing.T) {
	t.Parallel()
	dir, key := newRelease(t)
	refused := func(key, cause string) {
		t.Helper()
		out, err := try(t, dir, "packaging/release/release.sh", "--key", key, "bin/out")
		if left, _ := filepath.Glob(dir + "/bin/*"); err == nil || !strings.Contains(out, cause) || len(left) > 0 {
			t.Errorf("got %v, the files %v and %q; want an error, no file and %q", err, left, out, cause)
		}
	}
	refused(key+".missing", "cannot read the key")
	run(t, dir, "ssh-keygen", "-q", "-t", "ecdsa", "-N", "", "-f", key+"-ecdsa")
	refused(key+"-ecdsa", "is no Ed25519 key")
	write(t, key+"-alone.pub", read(t, key+".pub"))
	refused(key+"-alone.pub", "cannot sign with")
	writeProgram(t, dir+"/packaging/release/build.sh", `touch "$3/half"; echo the build fails; exit 1`)
	refused(key, "files are changed")
	commit(t, dir)
	refused(key, "the build fails")
	write(t, dir+"/"+versionFile, "v0.1.1-0\n")
	commit(t, dir)
	refused(key, "is no release")
}

func TestTheMaterialsOfAProgramAreItsModulesAndTheirLicenses(t *testing.T) {
	t.Parallel()
	dir := newRepository(t, ".gitignore")
	write(t, dir+"/go.mod", run(t, "..", "sed", "s|^module .*|module example.com/program|", "go.mod"))
	write(t, dir+"/go.sum", read(t, "../go.sum"))
	write(t, dir+"/main.go", "package main\n\nimport _ \"github.com/containerd/errdefs\"\n\nfunc main() {}\n")
	commit(t, dir)
	run(t, dir, "go", "build", "-trimpath", "-buildvcs=true", "-ldflags=-s -w", "-o", "program")
	run(t, "../tools/release", "go", "run", "./materials", "-version", "v0.1.0", "-bill", dir+"/bill", "-licenses", dir+"/licenses", dir+"/program")

	var bill struct {
		Components   []struct{ Name, Version, Purl string }
		Dependencies []struct{ DependsOn []string }
	}
	data, err := os.ReadFile(dir + "/bill")
	must(t, err)
	must(t, json.Unmarshal(data, &bill))
	var names []string
	for _, c := range bill.Components {
		names = append(names, c.Name)
	}
	if want := []string{"program", "github.com/containerd/errdefs", "stdlib"}; !slices.Equal(names, want) {
		t.Fatalf("got the components %v, want %v", names, want)
	}
	if own := bill.Components[0]; own.Version != "v0.1.0" || !strings.Contains(own.Purl, "@v0.1.0?") {
		t.Errorf("the program is listed as %v, want the version of the release", own)
	}
	if uses := bill.Dependencies[0].DependsOn; !slices.Contains(uses, bill.Components[1].Purl) {
		t.Errorf("the program depends on %v, want %s among them", uses, bill.Components[1].Purl)
	}
	if text := read(t, dir+"/licenses"); !strings.Contains(text, "= github.com/containerd/errdefs@v") || !strings.Contains(text, "Apache License") {
		t.Errorf("the licenses lack that of errdefs: %.200s", text)
	}
}
