package service

import (
	"cmp"
	"strings"
	"time"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

type containerSpec struct {
	Image    string
	Labels   map[string]string `json:",omitempty"`
	Command  []string          `json:",omitempty"`
	Args     []string          `json:",omitempty"`
	Hostname string            `json:",omitempty"`
	Env      []string          `json:",omitempty"`
	Dir      string            `json:",omitempty"`
	User     string            `json:",omitempty"`
	Groups   []string          `json:",omitempty"`
	// UsernsMode is "private", or empty for the users of the host.
	UsernsMode      string     `json:",omitempty"`
	Privileges      privileges `json:",omitzero"`
	StopSignal      string     `json:",omitempty"`
	StopGracePeriod time.Duration
	TTY             bool              `json:",omitempty"`
	Init            bool              `json:",omitempty"`
	ReadOnly        bool              `json:",omitempty"`
	Mounts          []mount           `json:",omitempty"`
	Hosts           []string          `json:",omitempty"`
	DNSConfig       dnsConfig         `json:",omitzero"`
	Healthcheck     *healthcheck      `json:",omitempty"`
	Sysctls         map[string]string `json:",omitempty"`
	CapabilityAdd   []string          `json:",omitempty"`
	CapabilityDrop  []string          `json:",omitempty"`
	Ulimits         []ulimit          `json:",omitempty"`
	OomScoreAdj     int64             `json:",omitempty"`
	Devices         []device          `json:",omitempty"`
	Secrets         []secretReference `json:",omitempty"`
	Configs         []configReference `json:",omitempty"`
	CSINode         string            `json:",omitempty"`
	CSIController   string            `json:",omitempty"`
}

type privileges struct {
	NoNewPrivileges bool
}

// noNewPrivileges reports whether a service or its defaults forbid new privileges.
func noNewPrivileges(t *modelv1.TaskTemplate) bool {
	return t.GetContainer().GetNoNewPrivileges() || !clusterspec.AllowsNewPrivileges(t.GetDefaults())
}

type dnsConfig struct {
	Nameservers []string `json:",omitempty"`
	Search      []string `json:",omitempty"`
	Options     []string `json:",omitempty"`
}

type ulimit struct {
	Name       string
	Hard, Soft int64
}

// device has the fields of a device of "docker inspect". A CDI device has only the first one.
type device struct {
	PathOnHost        string
	PathInContainer   string `json:",omitempty"`
	CgroupPermissions string `json:",omitempty"`
}

func newDevice(d *modelv1.Device) device {
	if containerspec.IsCDIDevice(d.GetSource()) {
		return device{PathOnHost: d.GetSource()}
	}
	return device{d.GetSource(), cmp.Or(d.GetTarget(), d.GetSource()), cmp.Or(d.GetPermissions(), containerspec.AllDevicePermissions)}
}

// deviceTexts formats devices as --device accepts them.
func deviceTexts(devices []*modelv1.Device) []string {
	var out []string
	for _, d := range devices {
		o := newDevice(d)
		out = append(out, strings.TrimRight(o.PathOnHost+":"+o.PathInContainer+":"+o.CgroupPermissions, ":"))
	}
	return out
}

type mount struct {
	Type         string
	Source       string `json:",omitempty"`
	Target       string
	ReadOnly     bool          `json:",omitempty"`
	BindOptions  *bindOptions  `json:",omitempty"`
	TmpfsOptions *tmpfsOptions `json:",omitempty"`

	VolumeOptions  *volumeOptions  `json:",omitempty"`
	VolumeSnapshot *volumeSnapshot `json:",omitempty"`
}

type volumeSnapshot struct {
	Method   string
	MaxPause time.Duration `json:",omitempty"`
	Command  []string      `json:",omitempty"`
}

type volumeOptions struct {
	NoCopy       bool              `json:",omitempty"`
	Labels       map[string]string `json:",omitempty"`
	Subpath      string            `json:",omitempty"`
	DriverConfig *volumeDriver     `json:",omitempty"`
}

type volumeDriver struct {
	Name    string            `json:",omitempty"`
	Options map[string]string `json:",omitempty"`
}

type bindOptions struct {
	Propagation            string `json:",omitempty"`
	NonRecursive           bool   `json:",omitempty"`
	CreateMountpoint       bool   `json:",omitempty"`
	ReadOnlyNonRecursive   bool   `json:",omitempty"`
	ReadOnlyForceRecursive bool   `json:",omitempty"`
}

type tmpfsOptions struct {
	SizeBytes int64  `json:",omitempty"`
	Mode      uint32 `json:",omitempty"`
}

func newContainer(t *modelv1.TaskTemplate) containerSpec {
	c := t.GetContainer()
	out := containerSpec{
		Image: c.GetImage(), Labels: c.GetLabels(), Command: c.GetCommand(), Args: c.GetArgs(),
		Hostname: c.GetHostname(), Env: c.GetEnv(), Dir: c.GetDir(), User: c.GetUser(), Groups: c.GetGroups(),
		StopSignal: c.GetStopSignal(), StopGracePeriod: time.Duration(c.GetStopGracePeriod()).Truncate(time.Microsecond), // 1 ns: none
		TTY: c.GetTty(), Init: c.GetInit(), ReadOnly: c.GetReadOnly(), Hosts: c.GetHosts(), Sysctls: c.GetSysctls(),
		CapabilityAdd: c.GetCapAdd(), CapabilityDrop: c.GetCapDrop(), OomScoreAdj: c.GetOomScoreAdj(),
		CSINode: c.GetCsiNode(), CSIController: c.GetCsiController(),
		Privileges:  privileges{noNewPrivileges(t)},
		Healthcheck: newHealthcheck(c.GetHealth()),
		DNSConfig:   dnsConfig{c.GetDns().GetNameservers(), c.GetDns().GetSearch(), c.GetDns().GetOptions()},
	}
	if containerspec.HasUserNamespace(t) {
		out.UsernsMode = containerspec.UsernsName(c.GetUserns())
	}
	for _, r := range t.GetSecrets() {
		out.Secrets = append(out.Secrets, secretReference{newFileTarget(r, secretDir), formatter.ID(r.GetFile()), r.GetName()})
	}
	for _, r := range t.GetConfigs() {
		out.Configs = append(out.Configs, configReference{newFileTarget(r, configDir), formatter.ID(r.GetFile()), r.GetName()})
	}
	for _, m := range c.GetMounts() {
		out.Mounts = append(out.Mounts, newMount(m))
	}
	for _, u := range c.GetUlimits() {
		out.Ulimits = append(out.Ulimits, ulimit{u.GetName(), u.GetHard(), u.GetSoft()})
	}
	for _, d := range c.GetDevices() {
		out.Devices = append(out.Devices, newDevice(d))
	}
	return out
}

func newMount(m *modelv1.Mount) mount {
	out := mount{Type: mountType(m), Source: m.GetSource(), Target: m.GetTarget(), ReadOnly: m.GetReadOnly()}
	r := m.GetBindRecursion()
	if bind := (bindOptions{
		m.GetPropagation(), r == modelv1.BindRecursion_BIND_RECURSION_DISABLED, m.GetCreateSource(),
		r == modelv1.BindRecursion_BIND_RECURSION_WRITABLE, r == modelv1.BindRecursion_BIND_RECURSION_READONLY,
	}); bind != (bindOptions{}) {
		out.BindOptions = &bind
	}
	if m.GetTmpfsSize() != 0 || m.GetTmpfsMode() != 0 {
		out.TmpfsOptions = &tmpfsOptions{m.GetTmpfsSize(), m.GetTmpfsMode()}
	}
	out.VolumeOptions = newVolumeOptions(m)
	if s := m.GetVolumeSnapshot(); s != nil {
		out.VolumeSnapshot = &volumeSnapshot{Method: volumespec.SnapshotMethodName(s), Command: s.GetCommand()}
		if s.GetMethod() == volumespec.SnapshotFreeze {
			out.VolumeSnapshot.MaxPause = volumespec.MaxPause(s)
		}
	}
	return out
}

// newVolumeOptions returns the options of a volume, or nil if the mount has none.
func newVolumeOptions(m *modelv1.Mount) *volumeOptions {
	driver := len(m.GetVolumeOptions()) > 0 || m.GetVolumeDriver() != ""
	if !driver && !m.GetVolumeNocopy() && len(m.GetVolumeLabels()) == 0 && m.GetVolumeSubpath() == "" {
		return nil
	}
	out := &volumeOptions{NoCopy: m.GetVolumeNocopy(), Labels: m.GetVolumeLabels(), Subpath: m.GetVolumeSubpath()}
	if driver {
		out.DriverConfig = &volumeDriver{m.GetVolumeDriver(), m.GetVolumeOptions()}
	}
	return out
}

func mountType(m *modelv1.Mount) string {
	return strings.ToLower(strings.TrimPrefix(m.GetType().String(), "MOUNT_TYPE_"))
}
