package dockerapi

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/distribution/reference"
	units "github.com/docker/go-units"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/servicespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func containerFromDocker(c *swarm.ContainerSpec) (*modelv1.ContainerSpec, error) {
	out := &modelv1.ContainerSpec{
		Image: c.Image, Command: c.Command, Args: c.Args, Env: c.Env, Dir: c.Dir, User: c.User, Groups: c.Groups, Hostname: c.Hostname,
		Labels: c.Labels, StopSignal: c.StopSignal, StopGracePeriod: int64(valueOr(c.StopGracePeriod, 0)), ReadOnly: c.ReadOnly,
		CapAdd: c.CapabilityAdd, CapDrop: c.CapabilityDrop, Tty: c.TTY, Init: valueOr(c.Init, false), Sysctls: c.Sysctls,
		OomScoreAdj: c.OomScoreAdj, Hosts: c.Hosts, Dns: dnsFromDocker(c.DNSConfig), NoNewPrivileges: c.Privileges != nil && c.Privileges.NoNewPrivileges,
	}
	if c.StopGracePeriod != nil && *c.StopGracePeriod == 0 {
		out.StopGracePeriod = 1 // the managers replace 0 by the default
	}
	for _, u := range c.Ulimits {
		out.Ulimits = append(out.Ulimits, &modelv1.Ulimit{Name: u.Name, Soft: u.Soft, Hard: u.Hard})
	}
	for _, m := range c.Mounts {
		out.Mounts = append(out.Mounts, mountFromDocker(m))
	}
	var err error
	out.Health, err = healthFromDocker(c.Healthcheck)
	return out, err
}

func containerToDocker(c *modelv1.ContainerSpec) *swarm.ContainerSpec {
	out := &swarm.ContainerSpec{
		Image: familiarImage(c.GetImage()), Command: c.GetCommand(), Args: c.GetArgs(), Env: c.GetEnv(), Dir: c.GetDir(), User: c.GetUser(), Groups: c.GetGroups(),
		Hostname: c.GetHostname(), Labels: c.GetLabels(), StopSignal: c.GetStopSignal(), ReadOnly: c.GetReadOnly(), CapabilityAdd: c.GetCapAdd(),
		CapabilityDrop: c.GetCapDrop(), TTY: c.GetTty(), Sysctls: c.GetSysctls(), OomScoreAdj: c.GetOomScoreAdj(), Hosts: c.GetHosts(),
		DNSConfig: dnsToDocker(c.GetDns()), Healthcheck: healthToDocker(c.GetHealth()),
	}
	if c.GetNoNewPrivileges() {
		out.Privileges = &swarm.Privileges{NoNewPrivileges: true}
	}
	if c.GetInit() {
		out.Init = new(true)
	}
	if c.GetStopGracePeriod() != 0 {
		out.StopGracePeriod = new(time.Duration(c.GetStopGracePeriod()))
		if c.GetStopGracePeriod() == 1 {
			*out.StopGracePeriod = 0
		}
	}
	for _, u := range c.GetUlimits() {
		out.Ulimits = append(out.Ulimits, &container.Ulimit{Name: u.GetName(), Soft: u.GetSoft(), Hard: u.GetHard()})
	}
	for _, m := range c.GetMounts() {
		out.Mounts = append(out.Mounts, mountToDocker(m))
	}
	return out
}

// familiarImage returns an image reference without the default registry, as Docker shows it:
// "nginx:1@sha256:…". The managers store the complete one.
func familiarImage(image string) string {
	named, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return image
	}
	return reference.FamiliarString(named)
}

func dnsFromDocker(d *swarm.DNSConfig) *modelv1.DNSConfig {
	if d == nil || len(d.Nameservers)+len(d.Search)+len(d.Options) == 0 {
		return nil
	}
	out := &modelv1.DNSConfig{Search: d.Search, Options: d.Options}
	for _, a := range d.Nameservers {
		out.Nameservers = append(out.Nameservers, a.String())
	}
	return out
}

func dnsToDocker(d *modelv1.DNSConfig) *swarm.DNSConfig {
	if d == nil {
		return nil
	}
	out := &swarm.DNSConfig{Search: d.GetSearch(), Options: d.GetOptions()}
	for _, text := range d.GetNameservers() {
		if a, err := netip.ParseAddr(text); err == nil { // the managers store only valid ones
			out.Nameservers = append(out.Nameservers, a)
		}
	}
	return out
}

func healthFromDocker(h *container.HealthConfig) (*modelv1.HealthCheck, error) {
	if h == nil {
		return nil, nil
	}
	if h.Retries < 0 {
		return nil, fmt.Errorf("health check retries %d: want 0 or more", h.Retries)
	}
	return &modelv1.HealthCheck{
		Test: h.Test, Interval: int64(h.Interval), Timeout: int64(h.Timeout), StartPeriod: int64(h.StartPeriod), StartInterval: int64(h.StartInterval),
		Retries: uint32(min(h.Retries, 1<<31)), //nolint:gosec // the managers refuse large numbers
	}, nil
}

func healthToDocker(h *modelv1.HealthCheck) *container.HealthConfig {
	if h == nil {
		return nil
	}
	return &container.HealthConfig{
		Test: h.GetTest(), Interval: time.Duration(h.GetInterval()), Timeout: time.Duration(h.GetTimeout()), StartPeriod: time.Duration(h.GetStartPeriod()),
		StartInterval: time.Duration(h.GetStartInterval()), Retries: int(h.GetRetries()),
	}
}

// mountTypes are the types that both sides have.
var mountTypes = map[mount.Type]modelv1.MountType{
	mount.TypeBind: modelv1.MountType_MOUNT_TYPE_BIND, mount.TypeTmpfs: modelv1.MountType_MOUNT_TYPE_TMPFS, mount.TypeVolume: modelv1.MountType_MOUNT_TYPE_VOLUME,
	mount.TypeCluster: modelv1.MountType_MOUNT_TYPE_CLUSTER,
}

func recursionFromDocker(o *mount.BindOptions) modelv1.BindRecursion {
	switch {
	case o.NonRecursive:
		return modelv1.BindRecursion_BIND_RECURSION_DISABLED
	case o.ReadOnlyNonRecursive:
		return modelv1.BindRecursion_BIND_RECURSION_WRITABLE
	case o.ReadOnlyForceRecursive:
		return modelv1.BindRecursion_BIND_RECURSION_READONLY
	}
	return modelv1.BindRecursion_BIND_RECURSION_UNSPECIFIED
}

func mountFromDocker(m mount.Mount) *modelv1.Mount {
	out := &modelv1.Mount{Type: mountTypes[m.Type], Source: m.Source, Target: m.Target, ReadOnly: m.ReadOnly}
	if o := m.BindOptions; o != nil {
		out.Propagation, out.CreateSource, out.BindRecursion = string(o.Propagation), o.CreateMountpoint, recursionFromDocker(o)
	}
	if o := m.TmpfsOptions; o != nil {
		out.TmpfsSize, out.TmpfsMode = o.SizeBytes, uint32(o.Mode)
	}
	if o := m.VolumeOptions; o != nil {
		out.VolumeNocopy, out.VolumeSubpath, out.VolumeLabels = o.NoCopy, o.Subpath, o.Labels
		if d := o.DriverConfig; d != nil {
			out.VolumeDriver, out.VolumeOptions = d.Name, d.Options
		}
	}
	return out
}

func mountToDocker(m *modelv1.Mount) mount.Mount {
	out := mount.Mount{Source: m.GetSource(), Target: m.GetTarget(), ReadOnly: m.GetReadOnly()}
	for docker, own := range mountTypes {
		if own == m.GetType() {
			out.Type = docker
		}
	}
	if r := m.GetBindRecursion(); m.GetPropagation() != "" || m.GetCreateSource() || r != 0 {
		out.BindOptions = &mount.BindOptions{
			Propagation: mount.Propagation(m.GetPropagation()), CreateMountpoint: m.GetCreateSource(),
			NonRecursive:           r == modelv1.BindRecursion_BIND_RECURSION_DISABLED,
			ReadOnlyNonRecursive:   r == modelv1.BindRecursion_BIND_RECURSION_WRITABLE,
			ReadOnlyForceRecursive: r == modelv1.BindRecursion_BIND_RECURSION_READONLY,
		}
	}
	if m.GetTmpfsSize() != 0 || m.GetTmpfsMode() != 0 {
		out.TmpfsOptions = &mount.TmpfsOptions{SizeBytes: m.GetTmpfsSize(), Mode: fs.FileMode(m.GetTmpfsMode())}
	}
	if m.GetType() == modelv1.MountType_MOUNT_TYPE_VOLUME {
		out.VolumeOptions = &mount.VolumeOptions{NoCopy: m.GetVolumeNocopy(), Subpath: m.GetVolumeSubpath(), Labels: m.GetVolumeLabels()}
		if m.GetVolumeDriver() != "" || len(m.GetVolumeOptions()) > 0 {
			out.VolumeOptions.DriverConfig = &mount.Driver{Name: m.GetVolumeDriver(), Options: m.GetVolumeOptions()}
		}
	}
	return out
}

// logDriverFromDocker translates a log driver. Options other than those of the driver local are lost,
// so checkServed refuses them.
func logDriverFromDocker(d *swarm.Driver) (*modelv1.LogDriver, error) {
	if d == nil || d.Name == "" && len(d.Options) == 0 {
		return nil, nil
	}
	out := &modelv1.LogDriver{Name: d.Name}
	if text := d.Options["max-size"]; text != "" {
		size, err := units.RAMInBytes(text)
		if err != nil || size <= 0 {
			return nil, fmt.Errorf("log option max-size %.40q: want a size such as 10m", text)
		}
		out.MaxSize = size
	}
	if text := d.Options["max-file"]; text != "" {
		n, err := strconv.ParseUint(text, 10, 32)
		if err != nil || n == 0 {
			return nil, fmt.Errorf("log option max-file %.40q: want a number of files", text)
		}
		out.MaxFiles = uint32(n)
	}
	out.Tag = d.Options["tag"]
	if names := d.Options["labels"]; names != "" {
		out.Labels = strings.Split(names, ",")
	}
	return out, nil
}

func logDriverToDocker(d *modelv1.LogDriver) *swarm.Driver {
	if d == nil {
		return nil
	}
	return &swarm.Driver{Name: d.GetName(), Options: servicespec.LogOptions(d)}
}

// A fileTarget is the file of a secret or config in a container. Docker has two types for it, with the same fields.
type fileTarget swarm.SecretReferenceFileTarget

func secretsFromDocker(all []*swarm.SecretReference) (out []*modelv1.FileReference, err error) {
	var errs []error
	for _, r := range all {
		ref, err := fileFromDocker("secret", r.SecretID, r.SecretName, (*fileTarget)(r.File))
		out, errs = append(out, ref), append(errs, err)
	}
	return out, errors.Join(errs...)
}

func configsFromDocker(all []*swarm.ConfigReference) (out []*modelv1.FileReference, err error) {
	var errs []error
	for _, r := range all {
		ref, err := fileFromDocker("config", r.ConfigID, r.ConfigName, (*fileTarget)(r.File))
		out, errs = append(out, ref), append(errs, err)
	}
	return out, errors.Join(errs...)
}

func fileFromDocker(kind, digits, name string, target *fileTarget) (*modelv1.FileReference, error) {
	if target == nil {
		return nil, fmt.Errorf("%s %s: it has no file in the container", kind, name)
	}
	out := &modelv1.FileReference{Name: name, Target: target.Name, Mode: new(uint32(target.Mode))}
	if digits != "" {
		x, err := id.Parse(digits)
		if err != nil {
			return nil, fmt.Errorf("%s %s: %w", kind, name, err)
		}
		out.File = x.Bytes()
	}
	var errs [2]error
	out.Uid, errs[0] = parseOwner(target.UID)
	out.Gid, errs[1] = parseOwner(target.GID)
	if err := errors.Join(errs[:]...); err != nil {
		return nil, fmt.Errorf("%s %s: %w", kind, name, err)
	}
	return out, nil
}

// parseOwner parses the number of a user or group. None means root.
func parseOwner(text string) (uint32, error) {
	if text == "" {
		return 0, nil
	}
	n, err := strconv.ParseUint(text, 10, 32)
	if err != nil {
		return 0, fmt.Errorf("owner %.40q: want the number of a user or group", text)
	}
	return uint32(n), nil
}

func secretsToDocker(all []*modelv1.FileReference) (out []*swarm.SecretReference) {
	for _, r := range all {
		out = append(out, &swarm.SecretReference{SecretID: idText(r.GetFile()), SecretName: r.GetName(), File: &swarm.SecretReferenceFileTarget{
			Name: r.GetTarget(), UID: ownerText(r.GetUid()), GID: ownerText(r.GetGid()), Mode: fs.FileMode(r.GetMode())}})
	}
	return out
}

func configsToDocker(all []*modelv1.FileReference) (out []*swarm.ConfigReference) {
	for _, r := range all {
		out = append(out, &swarm.ConfigReference{ConfigID: idText(r.GetFile()), ConfigName: r.GetName(), File: &swarm.ConfigReferenceFileTarget{
			Name: r.GetTarget(), UID: ownerText(r.GetUid()), GID: ownerText(r.GetGid()), Mode: fs.FileMode(r.GetMode())}})
	}
	return out
}

func ownerText(n uint32) string { return strconv.FormatUint(uint64(n), 10) }
