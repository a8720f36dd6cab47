package stackspec

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	units "github.com/docker/go-units"

	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// mounts translates the volumes of a service, and what docker compose has besides: tmpfs and shm_size.
// Docker ignores these two.
func (t *translator) mounts(at Path, s types.ServiceConfig) (out []*modelv1.Mount) {
	for i, v := range s.Volumes {
		out = append(out, t.mount(at.With("volumes", strconv.Itoa(i)), v))
	}
	for i, text := range s.Tmpfs {
		out = append(out, t.tmpfs(at.With("tmpfs", strconv.Itoa(i)), text))
	}
	if s.ShmSize > 0 {
		out = append(out, &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_TMPFS, Target: "/dev/shm", TmpfsSize: int64(s.ShmSize)})
	}
	return out
}

func (t *translator) mount(at Path, v types.ServiceVolumeConfig) *modelv1.Mount {
	t.checkKeys(at, v, "type source target read_only consistency bind volume tmpfs", nil)
	out := &modelv1.Mount{Source: v.Source, Target: v.Target, ReadOnly: v.ReadOnly}
	switch v.Type {
	case types.VolumeTypeBind:
		out.Type = modelv1.MountType_MOUNT_TYPE_BIND
		if b := v.Bind; b != nil {
			t.checkKeys(at.With("bind"), b, "propagation create_host_path recursive", map[string]string{"selinux": "the labels of SELinux do not change"})
			out.Propagation = b.Propagation
			out.BindRecursion = choose(t, at.With("bind", "recursive"), b.Recursive, map[string]modelv1.BindRecursion{
				"enabled": modelv1.BindRecursion_BIND_RECURSION_UNSPECIFIED, "disabled": modelv1.BindRecursion_BIND_RECURSION_DISABLED,
				"writable": modelv1.BindRecursion_BIND_RECURSION_WRITABLE, "readonly": modelv1.BindRecursion_BIND_RECURSION_READONLY,
			})
		}
	case types.VolumeTypeTmpfs:
		out.Type = modelv1.MountType_MOUNT_TYPE_TMPFS
		if o := v.Tmpfs; o != nil {
			t.checkKeys(at.With("tmpfs"), o, "size mode", nil)
			out.TmpfsSize, out.TmpfsMode = int64(o.Size), o.Mode
		}
	case types.VolumeTypeVolume, "":
		out.Type = modelv1.MountType_MOUNT_TYPE_VOLUME
		t.volume(at, out, v)
	case types.VolumeTypeCluster:
		out.Type = modelv1.MountType_MOUNT_TYPE_CLUSTER
		t.checkKeys(at.With("volume"), v.Volume, "", nil)
		out.Source = t.clusterVolume(at, v.Source)
	default:
		t.fault(at, "type %q: want bind, cluster, tmpfs or volume", v.Type)
	}
	return out
}

// volume fills in the mount of a volume. The node creates the volume with the first task, so its
// declaration goes with each mount.
func (t *translator) volume(at Path, out *modelv1.Mount, v types.ServiceVolumeConfig) {
	if o := v.Volume; o != nil {
		t.checkKeys(at.With("volume"), o, "nocopy subpath", nil)
		out.VolumeNocopy, out.VolumeSubpath = o.NoCopy, o.Subpath
	}
	if v.Source == "" {
		return // an anonymous volume
	}
	declared, ok := t.project.Volumes[v.Source]
	if !ok {
		t.fault(at, "volume %s is not declared under volumes", v.Source)
		return
	}
	out.Source = t.name(declared.Name, v.Source, bool(declared.External))
	if declared.External {
		return
	}
	out.VolumeLabels = t.labels(declared.Labels)
	if declared.Driver == "" || declared.Driver == volumespec.LocalDriver {
		out.VolumeDriver, out.VolumeOptions = declared.Driver, declared.DriverOpts
	}
}

// clusterVolumeHint is the way to a cluster volume. No stack owns one, so that no command for stacks deletes a disk.
const clusterVolumeHint = `create a cluster volume with "ctl volume create --driver", declare it with external: true, and mount it with type: cluster`

// clusterVolume returns the name of the cluster volume with a key.
func (t *translator) clusterVolume(at Path, key string) string {
	declared := t.project.Volumes[key]
	switch {
	case strings.HasPrefix(key, "group:"):
		t.fault(at, "groups of volumes are not supported; give each replica an external volume with name: data-{{.Task.Slot}}")
	case !bool(declared.External):
		t.fault(at, "volume %q is not declared as external; %s", key, clusterVolumeHint)
	}
	return t.name(declared.Name, key, true)
}

// checkVolumes checks the declarations of volumes once, although several services may use them.
func (t *translator) checkVolumes() {
	for _, key := range slices.Sorted(maps.Keys(t.project.Volumes)) {
		at, v := Path{"volumes", key}, t.project.Volumes[key]
		t.checkKeys(at, v, "name driver driver_opts external labels", nil)
		if _, ok := v.Extensions["x-cluster-spec"]; ok {
			t.fault(at.With("x-cluster-spec"), "not supported; %s", clusterVolumeHint)
			continue
		}
		if v.Driver != "" && v.Driver != volumespec.LocalDriver {
			t.unsupported(at.With("driver"), "%q: want local, which keeps the data on one node and is the result of --ignore; or %s", v.Driver, clusterVolumeHint)
			if len(v.DriverOpts) > 0 && t.ignores(at.With("driver")) {
				t.warn(at.With("driver_opts"), "no effect: they are options of the driver %s", v.Driver)
			}
		}
	}
}

// tmpfs parses the short form of a tmpfs: "/run:size=64m,mode=1777".
func (t *translator) tmpfs(at Path, text string) *modelv1.Mount {
	target, options, _ := strings.Cut(text, ":")
	out := &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_TMPFS, Target: target}
	for option := range strings.SplitSeq(options, ",") {
		key, value, _ := strings.Cut(option, "=")
		switch key {
		case "", "rw", "nosuid", "nodev", "noexec": // every tmpfs has these
		case "ro":
			out.ReadOnly = true
		case "size":
			size, err := units.RAMInBytes(value)
			if err != nil || size < 0 {
				t.fault(at, "size %q: want a size such as 64m", value)
			}
			out.TmpfsSize = size
		case "mode":
			mode, err := strconv.ParseUint(value, 8, 32)
			if err != nil {
				t.fault(at, "mode %q: want an octal mode such as 1770", value)
			}
			out.TmpfsMode = uint32(mode)
		default:
			t.unsupported(at, "the option %s; want ro, size or mode", option)
		}
	}
	return out
}
