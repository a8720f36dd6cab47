package supervisor

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skep-project/skep/internal/bundle"
)

// tools are the programs that the supervisor needs.
type tools struct {
	containerd string
	// path is containerd's search path, which contains the shim and runc.
	path string
	// bundled is true for the runtime inside this program.
	bundled bool
}

// bundledMajor is the major number of the version of the containerd in tools/runtime. On a slow machine, its first start
// just to ask for it takes longer than the limit for that.
const bundledMajor = 2

// chooseTools returns the runtime inside this program if there is one.
func chooseTools(cfg Config) (tools, error) {
	if len(cfg.BundleDirs) == 0 {
		return findTools(cfg.BinDir)
	}
	dir, err := bundle.Unpack(bundle.Self, cfg.BundleDirs)
	if errors.Is(err, bundle.ErrNone) {
		return findTools(cfg.BinDir)
	}
	return tools{containerd: filepath.Join(dir, "containerd"), path: dir + string(os.PathListSeparator) + os.Getenv("PATH"), bundled: true}, err
}

// findTools looks for the programs in dir and then in PATH.
func findTools(dir string) (tools, error) {
	var t tools
	var dirs []string
	var errs []error
	for _, name := range []string{"containerd", "containerd-shim-runc-v2", "runc"} {
		path, err := findTool(dir, name)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		if name == "containerd" {
			t.containerd = path
		}
		if d := filepath.Dir(path); !slices.Contains(dirs, d) {
			dirs = append(dirs, d)
		}
	}
	if err := errors.Join(errs...); err != nil {
		return tools{}, fmt.Errorf("%w\nwithout them or a running containerd (--containerd), %s", err, bundle.InstallHint)
	}
	t.path = strings.Join(append(dirs, os.Getenv("PATH")), string(os.PathListSeparator))
	return t, nil
}

func findTool(dir, name string) (string, error) {
	beside := filepath.Join(dir, name)
	if info, err := os.Stat(beside); err == nil && info.Mode().IsRegular() && info.Mode()&0o111 != 0 {
		return beside, nil
	}
	path, err := exec.LookPath(name)
	if err != nil {
		return "", fmt.Errorf("%s: neither in %s nor in PATH", name, dir)
	}
	return filepath.Abs(path)
}

// major asks containerd for the major number of its version.
func (t tools) major(ctx context.Context) (int, error) {
	if t.bundled {
		return bundledMajor, nil
	}
	ctx, stop := context.WithTimeout(ctx, 10*time.Second)
	defer stop()
	out, err := exec.CommandContext(ctx, t.containerd, "--version").Output()
	if err != nil {
		return 0, fmt.Errorf("%s --version: %w", t.containerd, err)
	}
	return parseMajor(string(out))
}

// parseMajor parses "containerd github.com/containerd/containerd/v2 v2.3.7 …", or "…
// 1.6.20~ds1 …" as distributions print it. A development build, "2.3.7+unknown" or
// without a version, counts as new.
func parseMajor(line string) (int, error) {
	fields := strings.Fields(line)
	if len(fields) == 0 || fields[0] != "containerd" {
		return 0, fmt.Errorf("containerd's version %q: unknown format", line)
	}
	for _, f := range fields[1:] {
		first, _, dotted := strings.Cut(strings.TrimPrefix(f, "v"), ".")
		if n, err := strconv.Atoi(first); dotted && err == nil {
			return n, nil
		}
	}
	return 2, nil
}
