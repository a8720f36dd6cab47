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
	"slices"
	"strings"
	"testing"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/testenv"
)

// A release is a released version.
type release struct {
	version string // as the program reports it
	commit  string
	level   uint32 // its highest feature level
}

// previousReleases work beside today's program. Only the first one is in CI.
var previousReleases = []release{
	{"v0.4.1-0.20270105090053-340b8e46ad2d", "340b8e46ad2d637cebb7a8b41a927b9c9d949cc0", 6},
	{"v0.4.0", "72de98075f6dc2b205cc60887205401b6d5b6109", 6},
}

// olderReleases are below the floor, and need the direct route. Only the first one is in CI.
var olderReleases = []release{
	{"v0.3.0", "6ba5c21e3e285e63def4d19abd34f7717fa15b47", 5},
	{"v0.2.0", "e8840b5732944f214ba535acd4e87ef245df55f1", 4},
	{"v0.1.0", "83f457756d2f4115badc870522c50fcb07b3a8ee", 3},
	{"dafcc25", "dafcc25133d748d9637c52b97c63c47af9e281c9", 2},
	{"5b875d3", "5b875d3d6151917b179594a5ee92b958edff34cf", 1},
}

// forEach runs test for the releases at the same time, because most of a test waits.
func forEach(t *testing.T, releases []release, test func(*testing.T, release)) {
	t.Helper()
	for i, r := range releases {
		t.Run(r.commit[:8], func(t *testing.T) {
			if i > 0 {
				testenv.Long(t)
			}
			t.Parallel()
			test(t, r)
		})
	}
}

// hasNetworks reports whether the released program connects containers to networks.
func (r release) hasNetworks() bool { return r.level > 1 }

// programs returns the paths of the released ctl and of its container runtime. The runtime takes minutes to build, so only
// the long tests of the previous releases have the released one. The others have today's.
func (r release) programs(t *testing.T) []string {
	t.Helper()
	// Without optimizations, the compiler is a third faster. The standard library is the one that make has compiled.
	const unoptimized, std = "-gcflags=all=-N -l -dwarf=false", "-gcflags=std=-dwarf=false"
	ctl := r.build(t, ".", "./cmd/ctl", []string{"CGO_ENABLED=0", "GOFIPS140=certified"},
		unoptimized, std, "-ldflags=-s -w -X github.com/skep-project/skep/internal/version.Version="+r.version)
	if !testenv.IsLong() || r.level < featurelevel.Floor {
		return append(todaysRuntime(t), ctl)
	}
	runtime := func(pkg, cgo string) string {
		return r.build(t, "tools/runtime", pkg, []string{"CGO_ENABLED=" + cgo, "GOFIPS140=off"},
			unoptimized, std, "-ldflags=-s -w", "-tags=seccomp,no_btrfs,no_devmapper,no_zfs,no_cri,no_aufs,no_tracing")
	}
	const containerd = "github.com/containerd/containerd/v2/cmd/containerd"
	return []string{runtime(containerd, "0"), runtime(containerd+"-shim-runc-v2", "0"), runtime("github.com/opencontainers/runc", "1"), ctl}
}

// todaysRuntime returns the paths of the container runtime under test.
func todaysRuntime(t *testing.T) []string {
	t.Helper()
	bin := filepath.Dir(fixture.Ctl(t))
	return []string{bin + "/containerd", bin + "/containerd-shim-runc-v2", bin + "/runc"}
}

// build returns the path of the program pkg of a module of the release. It builds the program if the cache does not
// contain it.
func (r release) build(t *testing.T, module, pkg string, env []string, flags ...string) string {
	t.Helper()
	cache, err := os.UserCacheDir()
	if err != nil {
		t.Fatal(err)
	}
	program := filepath.Join(cache, "skep", "release-"+r.commit, filepath.Base(pkg))
	if _, err := os.Stat(program); err == nil {
		return program
	}
	source, err := r.source(t)
	if err != nil {
		testenv.Lacks(t, "the source of release %s, which git fetch --unshallow gets: %v", r.version, err)
	}
	// Another test may build it at the same time, so the file gets its name only when it is complete.
	partial := fmt.Sprintf("%s.%d", program, os.Getpid())
	build := exec.CommandContext(t.Context(), "go", slices.Concat([]string{"build", "-buildvcs=false", "-trimpath", "-o", partial}, flags, []string{pkg})...)
	build.Dir, build.Env = filepath.Join(source, module), slices.Concat(os.Environ(), env, []string{"GOWORK=off"})
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build %s of release %s: %v\n%s", pkg, r.version, err, out)
	}
	if err := os.Rename(partial, program); err != nil {
		t.Fatal(err)
	}
	return program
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
