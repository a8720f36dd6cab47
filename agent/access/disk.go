package access

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/logs"
	"github.com/skep-project/skep/internal/rpc"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
)

const (
	// measureTimeout limits the measurement of all objects, and objectTimeout that of one. A slower object has a partial size.
	measureTimeout = 3 * time.Second
	objectTimeout  = 2 * time.Second
	// maxMeasurements is how many objects are measured at the same time.
	maxMeasurements = 8
	// An answer has the maxLargest largest objects, and of the others maxPartial with a partial size.
	maxLargest = 5
	maxPartial = 3
)

// diskRuntime is a runtime whose containers and images are on a disk.
type diskRuntime interface {
	// DiskObjects returns them, and a directory of that disk.
	DiskObjects(ctx context.Context) (dir string, all []exec.DiskObject, err error)
}

// MeasureDisk returns the largest objects on the disk of the containers and images.
func (s *Server) MeasureDisk(ctx context.Context, _ *dispatchv1.MeasureDiskRequest) (*dispatchv1.MeasureDiskResponse, error) {
	rt, ok := s.Runtime.(diskRuntime)
	if !ok {
		return nil, rpc.Errorf(errdefs.ErrNotImplemented, "the runtime of this node has no disk")
	}
	ctx, stop := context.WithTimeout(ctx, measureTimeout)
	defer stop()
	dir, containers, err := rt.DiskObjects(ctx)
	if err != nil {
		return nil, err
	}
	var disk unix.Statfs_t
	volumes, volumesErr := s.Volumes(ctx)
	output, logsErr := logObjects(s.LogDir)
	if err := errors.Join(volumesErr, logsErr, unix.Statfs(dir, &disk)); err != nil {
		return nil, fmt.Errorf("measure the disk of %s: %w", dir, err)
	}
	device := deviceOf(dir)
	all := slices.DeleteFunc(slices.Concat(output, containers, volumes), func(o exec.DiskObject) bool { return deviceOf(o.Dir) != device })
	size := (*dispatchv1.DiskObject).GetBytes
	if float64(disk.Ffree)*float64(disk.Blocks) < float64(disk.Bavail)*float64(disk.Files) {
		size = (*dispatchv1.DiskObject).GetFiles
	}
	return &dispatchv1.MeasureDiskResponse{Largest: largest(measure(ctx, all), size), Used: (disk.Blocks - disk.Bfree) * uint64(max(0, disk.Bsize))}, nil
}

// deviceOf identifies the file system of a directory. It returns 0 for one that is gone.
func deviceOf(dir string) uint64 {
	var s unix.Stat_t
	if unix.Stat(dir, &s) != nil {
		return 0
	}
	return s.Dev
}

// logObjects returns the stored output of each task.
func logObjects(dir string) (all []exec.DiskObject, err error) {
	files, err := logs.FileSizes(dir)
	for task, sizes := range files {
		sum := exec.DiskSize{Files: uint64(len(sizes))}
		for _, size := range sizes {
			sum.Bytes += uint64(max(0, size))
		}
		all = append(all, exec.DiskObject{
			About: &dispatchv1.DiskObject{Kind: dispatchv1.DiskObject_KIND_LOGS, Task: task.Bytes()}, Dir: dir,
			Measure: func(context.Context) (exec.DiskSize, error) { return sum, nil },
		})
	}
	return all, err
}

// measure returns the objects with their sizes.
func measure(ctx context.Context, all []exec.DiskObject) (measured []*dispatchv1.DiskObject) {
	var running sync.WaitGroup
	slots := make(chan struct{}, maxMeasurements)
	for _, o := range all {
		measured = append(measured, o.About)
		slots <- struct{}{}
		running.Go(func() {
			ctx, stop := context.WithTimeout(ctx, objectTimeout)
			defer stop()
			size, err := o.Measure(ctx)
			o.About.Bytes, o.About.Files, o.About.Partial = size.Bytes, size.Files, err != nil
			<-slots
		})
	}
	running.Wait()
	return measured
}

// largest returns the objects for an answer.
func largest(all []*dispatchv1.DiskObject, size func(*dispatchv1.DiskObject) uint64) (out []*dispatchv1.DiskObject) {
	slices.SortStableFunc(all, func(a, b *dispatchv1.DiskObject) int { return cmp.Compare(size(b), size(a)) })
	for i, o := range all {
		if i < maxLargest && o.GetBytes() > 0 || o.GetPartial() {
			out = append(out, o)
		}
	}
	return out[:min(len(out), maxLargest+maxPartial)]
}
