//go:build lab

package upgrade

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	skepversion "github.com/skep-project/skep/internal/version"
)

// A release is a released version.
type release struct {
	version string // as the program reports it
	commit  string
	level   uint32 // its highest feature level
}

// releases are the released versions, the oldest first.
var releases = []release{
	{"5b875d3", "5b875d3d6151917b179594a5ee92b958edff34cf", 1},
	{"dafcc25", "dafcc25133d748d9637c52b97c63c47af9e281c9", 2},
	{"v0.1.0", "83f457756d2f4115badc870522c50fcb07b3a8ee", 3},
	{"v0.0.0-20261226230049-2779dd64b918", "2779dd64b9180080b4b992f8784f14deaec0d864", 3},
	{"v0.2.0", "e8840b5732944f214ba535acd4e87ef245df55f1", 4},
}

// isSlowToBuild reports whether the released program takes over ten minutes of processor time to build with an empty cache.
func (r release) isSlowToBuild() bool { return r.level >= 3 }

// hasNetworks reports whether the released program connects containers to networks.
func (r release) hasNetworks() bool { return r.level > 1 }

// checksAddresses reports whether a node of the released program checks the addresses in the packets of other nodes.
func (r release) checksAddresses() bool { return r.level >= 4 }

// drainsWithDeadline reports whether the released ctl lets the tasks of a drained node serve until their successors are prepared.
func (r release) drainsWithDeadline() bool { return r.level >= 4 }

// hasLatestLevel reports whether the released program opens everything that the new one stores.
func (r release) hasLatestLevel() bool { return r.level == skepversion.FeatureLevel }

// ctl returns the path of the released ctl. It builds the program if the cache
// does not contain it.
func (r release) ctl(t *testing.T) string {
	t.Helper()
	cache, err := os.UserCacheDir()
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(cache, "skep", "release-"+r.commit)
	ctl := filepath.Join(dir, "ctl")
	if _, err := os.Stat(ctl); err == nil {
		return ctl
	}
	source, err := r.source(t)
	if err != nil {
		t.Fatalf("get the source of release %s: %v\nfetch the history of the repository with git fetch --unshallow", r.version, err)
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	// The flags are those of "make build", so that the build cache can be used. Another
	// test may build it at the same time, so the file gets its name only when it is
	// complete.
	partial := fmt.Sprintf("%s.%d", ctl, os.Getpid())
	build := exec.CommandContext(t.Context(), "go", "build", "-buildvcs=false", "-trimpath",
		"-ldflags", "-s -w -X github.com/skep-project/skep/internal/version.Version="+r.version, "-o", partial, "./cmd/ctl")
	build.Dir, build.Env = source, append(os.Environ(), "CGO_ENABLED=0", "GOFIPS140=certified", "GOWORK=off")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build release %s: %v\n%s", r.version, err, out)
	}
	if err := os.Rename(partial, ctl); err != nil {
		t.Fatal(err)
	}
	return ctl
}

// source returns a directory with the source of the release: from the history of
// this repository or, if that is missing, from the Go module proxy.
func (r release) source(t *testing.T) (string, error) {
	t.Helper()
	dir := t.TempDir()
	archive := filepath.Join(dir, "source.tar")
	_, err := run(t.Context(), "../../..", "git", "archive", "-o", archive, r.commit)
	if err == nil {
		_, err = run(t.Context(), dir, "tar", "xf", archive)
		return dir, err
	}
	// The command must run outside this module, which has the same name.
	out, proxyErr := run(t.Context(), dir, "go", "mod", "download", "-json", "github.com/skep-project/skep@"+r.commit)
	if proxyErr != nil {
		return "", errors.Join(err, proxyErr)
	}
	var module struct{ Dir string }
	return module.Dir, json.Unmarshal([]byte(out), &module)
}

func run(ctx context.Context, dir, name string, args ...string) (string, error) {
	c := exec.CommandContext(ctx, name, args...)
	c.Dir = dir
	var errs strings.Builder
	c.Stderr = &errs
	out, err := c.Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w: %s", name, args[0], err, strings.TrimSpace(errs.String()+string(out)))
	}
	return string(out), nil
}
