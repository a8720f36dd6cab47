//go:build lab

package deb

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"
)

// root is the root directory of the repository.
const root = "../../.."

// laterVersion is the version that the host is upgraded to.
const laterVersion = "v99.0.0-rc1"

// command runs a program on this machine and returns its output.
func command(ctx context.Context, env []string, argv ...string) (string, error) {
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Env = append(os.Environ(), env...)
	var errs bytes.Buffer
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s", strings.Join(argv, " "), err, errs.String())
	}
	return strings.TrimSpace(string(out)), nil
}

// fastCompression makes packaging three times as fast, for slightly larger packages.
const fastCompression = "COMPRESSION=gzip:1"

// tools returns the directory of the tested programs, and the program that packs them.
func tools(t *testing.T) (bin, nfpm string) {
	t.Helper()
	nfpm = os.Getenv("SKEP_NFPM")
	if nfpm == "" {
		nfpm = filepath.Join(t.TempDir(), "nfpm")
		if _, err := command(t.Context(), nil, "go", "build", "-C", root+"/tools/nfpm", "-trimpath", "-o", nfpm, "."); err != nil {
			t.Fatal(err)
		}
	}
	bin = filepath.Dir(os.Getenv("SKEP_BIN"))
	if bin == "." {
		bin = root + "/bin"
	}
	return bin, nfpm
}

// packages builds the package of the tested programs twice, in different environments,
// and once with a later version.
func packages(t *testing.T) (first, again, second string) {
	t.Helper()
	bin, nfpm := tools(t)
	g, ctx := errgroup.WithContext(t.Context())
	pack := func(into *string, from string, env ...string) {
		out := t.TempDir()
		g.Go(func() (err error) {
			*into, err = command(ctx, append(env, fastCompression), root+"/packaging/deb.sh", from, nfpm, out)
			return err
		})
	}
	pack(&first, bin)
	pack(&again, bin, "TZ=Asia/Tokyo", "LANG=tr_TR.UTF-8", "TMPDIR="+t.TempDir())
	pack(&second, upgraded(t, bin))
	if err := g.Wait(); err != nil {
		t.Fatal(err)
	}
	return first, again, second
}

// upgraded returns a directory of the tested programs in which ctl has the later version.
func upgraded(t *testing.T, bin string) string {
	t.Helper()
	dir := t.TempDir()
	// The environment is that of "make build", so that Go's cache has the packages.
	env := []string{"CGO_ENABLED=0", "GOFIPS140=certified"}
	flags := "-s -w -X github.com/skep-project/skep/internal/version.Version=" + laterVersion
	if _, err := command(t.Context(), env, "go", "build", "-C", root, "-trimpath", "-ldflags", flags, "-o", dir+"/ctl", "./cmd/ctl"); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"containerd", "containerd-shim-runc-v2", "runc", "skep-verify", "skep-restic"} {
		from, err := filepath.Abs(filepath.Join(bin, name))
		if err == nil {
			err = os.Symlink(from, filepath.Join(dir, name))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return dir
}
