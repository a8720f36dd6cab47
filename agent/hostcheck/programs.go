package hostcheck

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/skep-project/skep/internal/bundle"
	"github.com/skep-project/skep/internal/hostreport"
	"github.com/skep-project/skep/internal/installdir"
	"github.com/skep-project/skep/internal/shell"
)

// This file checks that the host has room for the programs of Skep, and starts them.

// checkInstallation checks that "ctl install" has a directory for the program.
func checkInstallation(context.Context, Host) hostreport.Result {
	prefix := installdir.Find()
	if !bundle.Contains(bundle.Self) || !installdir.IsReadOnly(string(prefix)) {
		return works() // a package has its own directories
	}
	reason := fmt.Sprintf("%s and %s are read-only", installdir.Usual, installdir.Fallback)
	if _, err := os.Stat(prefix.List()); err == nil {
		reason = fmt.Sprintf("Skep is installed in %s, which is read-only", prefix)
	}
	return limited(`"ctl install"`, reason, remountCommand(string(prefix), "rw"))
}

// remountCommand returns the command that changes the options of the file system with dir, until the next boot.
func remountCommand(dir, options string) string {
	return fmt.Sprintf(`mount -o remount,%s "$(findmnt -no TARGET -T %s)"`, options, shell.Quote(installdir.Nearest(dir)))
}

// programTimeout limits the run of a program. After it, the check counts as not run.
const programTimeout = 10 * time.Second

// checkRuntime starts the runc that the daemon would use. Before the runtime of a self-contained binary is unpacked, it can only
// check that a directory for the runtime allows programs.
func checkRuntime(ctx context.Context, h Host) hostreport.Result {
	if h.Containerd != "" {
		return works() // that containerd has its own runc, and the daemon reports if it does not answer
	}
	dir, err := bundle.Locate(bundle.Self, bundle.Parents(h.StateDir))
	if errors.Is(err, bundle.ErrNone) {
		return checkSeparateRuntime(ctx)
	}
	if err != nil {
		return broken("no directory can hold the container runtime: "+err.Error(), remountCommand(h.StateDir, "rw,exec"))
	}
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		return works()
	}
	return tryRunc(ctx, filepath.Join(dir, "runc"))
}

// checkSeparateRuntime checks the programs of a package, or those in PATH.
func checkSeparateRuntime(ctx context.Context) hostreport.Result {
	var path string
	for _, name := range []string{"containerd", "containerd-shim-runc-v2", "runc"} {
		var err error
		if path, err = bundle.Find(name, nil); err != nil {
			return broken(fmt.Sprintf("the host has no program %s; %s", name, bundle.InstallHint), "")
		}
	}
	return tryRunc(ctx, path)
}

func tryRunc(ctx context.Context, path string) hostreport.Result {
	ctx, stop := context.WithTimeout(ctx, programTimeout)
	defer stop()
	switch err := exec.CommandContext(ctx, path, "--version").Run(); {
	case err == nil:
		return works()
	case ctx.Err() != nil:
		return unchecked(fmt.Sprintf("%s did not answer within %v", path, programTimeout))
	default:
		return broken("the host does not start the container runtime: "+err.Error(), "")
	}
}
