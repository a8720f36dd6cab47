// Package devices gives containers the devices that the operator of the host offers.
//
// The operator offers devices with patterns for their paths, or for their names in the Container
// Device Interface (CDI). Vendors describe CDI devices in files below /etc/cdi and /var/run/cdi: the
// device files, mounts, variables and hooks that a container needs for them.
//
// Invariant: a container gets only devices that the operator offers.
package devices

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/pkg/oci"
	specs "github.com/opencontainers/runtime-spec/specs-go"
	"tags.cncf.io/container-device-interface/pkg/cdi"

	"github.com/skep-project/skep/internal/containerspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Offers are the devices that a host offers. Its methods are safe for concurrent use.
type Offers struct {
	patterns []string
	cdi      *cdi.Cache // nil if no pattern is for CDI devices
}

// New returns the offers for patterns, which [containerspec.ValidateDevicePattern] checks. cdiDirs has the
// directories with descriptions of CDI devices; none means the standard ones.
func New(patterns []string, cdiDirs ...string) (*Offers, error) {
	o := &Offers{patterns: patterns}
	for _, p := range patterns {
		if err := containerspec.ValidateDevicePattern(p); err != nil {
			return nil, fmt.Errorf("offered device %w", err)
		}
	}
	if !slices.ContainsFunc(patterns, func(p string) bool { return !path.IsAbs(p) }) {
		return o, nil
	}
	var err error
	o.cdi, err = newCDI(cdiDirs)
	return o, err
}

// List returns the names of the offered devices that the host has now, in order and at most
// [containerspec.MaxOfferedDevices].
func (o *Offers) List() []string {
	var out []string
	left := maxFiles
	for _, pattern := range o.patterns {
		if !path.IsAbs(pattern) {
			continue
		}
		found, _ := filepath.Glob(pattern) // New has checked the pattern
		for _, p := range found {
			out = append(out, devicesAt(p, &left)...)
		}
	}
	out = append(out, o.listCDI()...)
	slices.Sort(out)
	out = slices.Compact(out)
	return out[:min(len(out), containerspec.MaxOfferedDevices)]
}

// maxFiles is the number of files that List examines, so that a pattern such as "/*" does not read whole
// disks. List ignores the files after it.
const maxFiles = 20_000

// notDevices are directories in /dev whose files belong to processes. Every user can create links to
// any device in them.
var notDevices = []string{"fd", "mqueue", "pts", "shm"}

// belongsToProcess reports whether p is one of notDevices or below one.
func belongsToProcess(p string) bool {
	return slices.ContainsFunc(strings.Split(p, "/"), func(name string) bool { return slices.Contains(notDevices, name) })
}

// devicesAt returns p if it is a device or a link to one. For a directory it returns the directory and
// everything below it that is a device or a directory. It examines at most left files, and subtracts them.
func devicesAt(p string, left *int) []string {
	if *left--; *left < 0 {
		return nil
	}
	file, err := filepath.EvalSymlinks(p)
	if err != nil || belongsToProcess(p) || belongsToProcess(file) {
		return nil
	}
	info, err := os.Stat(file)
	switch {
	case err != nil:
		return nil
	case isDevice(info):
		return []string{p}
	case !info.IsDir() || isLink(p): // a link could lead to a loop
		return nil
	}
	out := []string{p}
	entries, _ := os.ReadDir(p) // the directory may have disappeared
	for _, e := range entries {
		out = append(out, devicesAt(filepath.Join(p, e.Name()), left)...)
	}
	return out
}

func isLink(p string) bool {
	info, err := os.Lstat(p)
	return err == nil && info.Mode()&fs.ModeSymlink != 0
}

func isDevice(info fs.FileInfo) bool { return info.Mode()&fs.ModeDevice != 0 }

// SpecOpts returns the option that adds devices to a container. It returns an error if the host does not
// offer one of them. The option must follow those for variables and mounts.
func (o *Offers) SpecOpts(devices []*modelv1.Device) (oci.SpecOpts, error) {
	if len(devices) == 0 {
		return oci.Compose(), nil
	}
	offered := o.List()
	var opts []oci.SpecOpts
	var names []string // of CDI devices
	for _, d := range devices {
		if _, found := slices.BinarySearch(offered, d.GetSource()); !found {
			return nil, fmt.Errorf("this node does not offer device %s", d.GetSource())
		}
		if containerspec.IsCDIDevice(d.GetSource()) {
			names = append(names, d.GetSource())
			continue
		}
		opts = append(opts, withDevice(d))
	}
	if len(names) > 0 {
		opts = append(opts, o.withCDI(names))
	}
	return oci.Compose(opts...), nil
}

// withDevice adds a device, or all devices of a directory, and the rule that allows the container to use
// them.
func withDevice(d *modelv1.Device) oci.SpecOpts {
	return func(ctx context.Context, client oci.Client, c *containers.Container, s *specs.Spec) error {
		file, err := filepath.EvalSymlinks(d.GetSource())
		if err != nil {
			return fmt.Errorf("device %s: %w", d.GetSource(), err)
		}
		before := len(s.Linux.Devices)
		add := oci.WithDevices(file, cmp.Or(d.GetTarget(), d.GetSource()), cmp.Or(d.GetPermissions(), containerspec.AllDevicePermissions))
		if err := add(ctx, client, c, s); err != nil {
			return fmt.Errorf("device %s: %w", d.GetSource(), err)
		}
		if len(s.Linux.Devices) == before {
			return fmt.Errorf("device %s: the directory has no devices, only links to them; name a single device", d.GetSource())
		}
		return nil
	}
}

// CheckUnchanged returns an error if a container whose spec was made earlier would now get other devices,
// or if the host no longer offers one of them. After a reboot, the number of a disk can belong to another
// disk.
func (o *Offers) CheckUnchanged(ctx context.Context, devices []*modelv1.Device, s *specs.Spec) error {
	if len(devices) == 0 {
		return nil
	}
	add, err := o.SpecOpts(devices)
	if err != nil {
		return err
	}
	now := &specs.Spec{Process: &specs.Process{}, Linux: &specs.Linux{Resources: &specs.LinuxResources{}}}
	if err := add(ctx, nil, &containers.Container{}, now); err != nil {
		return err
	}
	if !slices.EqualFunc(s.Linux.Devices, now.Linux.Devices, sameDevice) {
		return errors.New("the devices of this node have changed since the container was created")
	}
	return nil
}

func sameDevice(a, b specs.LinuxDevice) bool {
	return a.Path == b.Path && a.Type == b.Type && a.Major == b.Major && a.Minor == b.Minor
}
