package csidriver

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"strings"
	"sync"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/metadata"
)

// isMountPoint also reports a mount whose FUSE server has ended. The plugin does not repair it.
func isMountPoint(path string) bool {
	var s unix.Statx_t
	err := unix.Statx(unix.AT_FDCWD, path, unix.AT_STATX_DONT_SYNC, 0, &s)
	if err != nil {
		return !errors.Is(err, unix.ENOENT)
	}
	return s.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0
}

// stage mounts the device that the storage has named in the header, or else a directory of SeaweedFS.
func (r *relay) stage(ctx context.Context, req *csi.NodeStageVolumeRequest, header metadata.MD) error {
	path := req.GetStagingTargetPath()
	if isMountPoint(path) {
		return nil
	}
	if len(header[deviceHeader]) == 0 {
		return r.fuse.mount(ctx, req.GetVolumeContext()[filerOption], req.GetVolumeId(), path)
	}
	device, err := openDevice(header[deviceHeader][0], header[serialHeader][0])
	if err != nil {
		return err
	}
	defer device.Close()
	options := strings.Join(req.GetVolumeCapability().GetMount().GetMountFlags(), ",")
	return os.NewSyscallError("mount", unix.Mount(device.Name(), path, "ext4", 0, options))
}

func publish(req *csi.NodePublishVolumeRequest) error {
	from, to := req.GetStagingTargetPath(), req.GetTargetPath()
	if isMountPoint(to) {
		return nil
	}
	if !isMountPoint(from) {
		return fmt.Errorf("publish %s: nothing is mounted there", from)
	}
	if err := os.Mkdir(to, 0o750); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	err := unix.Mount(from, to, "", unix.MS_BIND, "")
	if err == nil && req.GetReadonly() {
		err = unix.Mount("", to, "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY, "")
	}
	return os.NewSyscallError("mount", err)
}

func unpublish(path string) error {
	if err := unmount(path); err != nil {
		return err
	}
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func unmount(path string) error {
	if !isMountPoint(path) {
		return nil
	}
	return os.NewSyscallError("umount", unix.Unmount(path, 0))
}

// fuseMounts are the processes of "weed mount". Each ends by itself after its unmount.
type fuseMounts struct {
	stop    chan struct{}
	running sync.WaitGroup
}

func (f *fuseMounts) mount(ctx context.Context, filer, handle, path string) error {
	if filer == "" {
		return errors.New("the context of the volume names no filer")
	}
	weed := exec.Command("weed", "mount", "-filer="+filer, "-filer.path=/"+handle, "-dir="+path, "-cacheCapacityMB=0")
	weed.Stdout, weed.Stderr = os.Stdout, os.Stderr
	if err := weed.Start(); err != nil {
		return err
	}
	ended := make(chan struct{})
	f.running.Go(func() {
		_ = weed.Wait() // its output has the cause
		close(ended)
	})
	f.running.Go(func() {
		select {
		case <-f.stop:
			_ = weed.Process.Kill() // fails if it has just ended
		case <-ended:
		}
	})
	for !isMountPoint(path) {
		select {
		case <-ended:
			return fmt.Errorf("weed mount: %s", weed.ProcessState)
		case <-ctx.Done():
			return errors.Join(ctx.Err(), weed.Process.Kill())
		case <-time.After(50 * time.Millisecond):
		}
	}
	return nil
}

// end kills the processes, which leaves dead mounts.
func (f *fuseMounts) end() {
	close(f.stop)
	f.running.Wait()
}
