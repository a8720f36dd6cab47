// Package rundir cleans up after the daemons that a test has started on this machine.
package rundir

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/skep-project/skep/agent/detached"
)

// stopTimeout limits the wait for the processes of a daemon. Then Remove returns an error.
const stopTimeout = 30 * time.Second

// Remove deletes the run directories of the daemons in dir. A daemon that ends leaves the processes and the namespace
// of its networks for the next one, so the function ends and deletes them first.
func Remove(ctx context.Context, dir string) error {
	daemons, err := filepath.Glob(filepath.Join(dir, "*"))
	if err != nil {
		return err
	}
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
	defer stop()
	var errs []error
	for _, daemon := range daemons {
		errs = append(errs, detached.StopAll(ctx, daemon))
		namespaces, err := filepath.Glob(filepath.Join(daemon, "netns", "*"))
		errs = append(errs, err)
		for _, file := range namespaces {
			if err := syscall.Unmount(file, syscall.MNT_DETACH); err != nil && !errors.Is(err, syscall.EINVAL) { // no mount
				errs = append(errs, err)
			}
		}
	}
	return errors.Join(append(errs, os.RemoveAll(dir))...)
}
