package spec

import (
	"cmp"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func (p *parser) mounts(name string) []*modelv1.Mount {
	var out []*modelv1.Mount
	for _, text := range p.f.StringSlice(name) {
		m, err := ParseMount(text)
		if err != nil {
			p.refuse(name, volumespec.HidePasswords(text), err)
			continue
		}
		p.check(!slices.ContainsFunc(out, func(o *modelv1.Mount) bool { return o.Target == m.Target }),
			fmt.Sprintf("--%s %s: target %s is mounted twice", name, quote(volumespec.HidePasswords(text)), m.Target))
		out = append(out, m)
	}
	return out
}

// ParseMount parses "type=bind,source=/a,target=/b,readonly". The fields follow the rules
// of CSV, so that a value with a comma can be quoted.
func ParseMount(text string) (*modelv1.Mount, error) {
	fields, err := csvFields(text)
	if err != nil {
		return nil, err
	}
	if !strings.Contains(text, "=") { // such as /data:/data for "docker run"
		return nil, errors.New("want type=TYPE,source=SOURCE,target=TARGET")
	}
	m := &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_VOLUME}
	kinds := map[string]bool{} // mount types whose specific options were given
	var faults []error
	for _, field := range fields {
		key, value, given := strings.Cut(field, "=")
		key = strings.ToLower(strings.TrimSpace(key))
		if kind, _, ok := strings.Cut(key, "-"); ok {
			kinds[kind] = true
		}
		faults = append(faults, setMount(m, key, value, given))
	}
	if m.GetType() != modelv1.MountType_MOUNT_TYPE_UNSPECIFIED { // otherwise its type has a fault
		faults = append(faults, checkMount(m, kinds))
	}
	if err := joinFaults(faults...); err != nil {
		return nil, err
	}
	if err := volumespec.ValidateSnapshot(m); err != nil {
		return nil, err
	}
	m.ReadOnly = m.ReadOnly || volumespec.IsSnapshot(m)
	return m, nil
}

func csvFields(text string) ([]string, error) {
	r := csv.NewReader(strings.NewReader(text))
	fields, err := r.Read()
	if err != nil {
		return nil, errors.New("want type=TYPE,source=SOURCE,target=TARGET")
	}
	if _, err := r.Read(); !errors.Is(err, io.EOF) {
		return nil, errors.New("want one line")
	}
	return fields, nil
}

func setMount(m *modelv1.Mount, key, value string, given bool) (err error) {
	switch key {
	case "type":
		m.Type, err = mountType(value)
	case "source", "src":
		m.Source = value
	case "target", "dst", "destination":
		m.Target = value
	case "readonly", "ro":
		m.ReadOnly, err = mountBool(key, value, given)
	case "bind-propagation":
		m.Propagation, err = propagation(value)
	case "bind-create-src":
		m.CreateSource, err = mountBool(key, value, given)
	case "tmpfs-size":
		m.TmpfsSize, err = ParseBytes(value)
	case "tmpfs-mode":
		m.TmpfsMode, err = tmpfsMode(value)
	case "volume-nocopy":
		m.VolumeNocopy, err = mountBool(key, value, given)
	case "volume-subpath":
		m.VolumeSubpath = value
	case "volume-label":
		m.VolumeLabels, err = addOption(m.VolumeLabels, key, value, false)
	case "volume-driver":
		m.VolumeDriver = value
	case "volume-opt":
		m.VolumeOptions, err = addOption(m.VolumeOptions, key, value, true)
	case "volume-snapshot", "volume-snapshot-max-pause", "volume-snapshot-command":
		m.VolumeSnapshot = cmp.Or(m.VolumeSnapshot, &modelv1.VolumeSnapshot{})
		err = setSnapshot(m.VolumeSnapshot, key, value)
	case "consistency": // has an effect only on other systems
	case "bind-recursive":
		m.BindRecursion, err = bindRecursion(value)
	case "bind-nonrecursive":
		return errors.New("bind-nonrecursive is deprecated, use bind-recursive=disabled")
	case "image-subpath":
		_, err = mountType("image")
	default:
		return fmt.Errorf("unknown field %s", quote(key))
	}
	return err
}

func setSnapshot(s *modelv1.VolumeSnapshot, key, value string) error {
	var valid bool
	switch key {
	case "volume-snapshot":
		if s.Method, valid = volumespec.SnapshotMethods[strings.ToLower(value)]; !valid {
			return fmt.Errorf("%s %s: want freeze, command or none", key, quote(value))
		}
	case "volume-snapshot-command":
		if s.Command, valid = splitWords(value); !valid {
			return fmt.Errorf("%s: a quote is not closed", key)
		}
	default:
		pause, err := time.ParseDuration(value)
		if err != nil || pause <= 0 {
			return fmt.Errorf("%s %s: want a duration above 0, such as 5s", key, quote(value))
		}
		s.MaxPause = int64(pause)
	}
	return nil
}

// addOption adds "KEY=VALUE" to options. Without needsValue, "KEY" alone is valid too.
func addOption(options map[string]string, field, text string, needsValue bool) (map[string]string, error) {
	key, value, given := strings.Cut(text, "=")
	if key = strings.TrimSpace(key); key == "" || needsValue && !given {
		return nil, fmt.Errorf("%s %s: want KEY=VALUE", field, quote(text))
	}
	if options == nil {
		options = make(map[string]string)
	}
	options[key] = value
	return options, nil
}

func mountType(value string) (modelv1.MountType, error) {
	switch strings.ToLower(value) {
	case "bind":
		return modelv1.MountType_MOUNT_TYPE_BIND, nil
	case "tmpfs":
		return modelv1.MountType_MOUNT_TYPE_TMPFS, nil
	case "volume":
		return modelv1.MountType_MOUNT_TYPE_VOLUME, nil
	case "image":
		return 0, iostreams.WithHint(errors.New("type image is not supported"), "copy the files into the image of the service, or add them with --config")
	case "cluster":
		return modelv1.MountType_MOUNT_TYPE_CLUSTER, nil
	case "npipe":
		return 0, iostreams.WithHint(errors.New("type npipe exists only on Windows"), "mount a unix socket with type=bind")
	}
	return 0, fmt.Errorf("type %s: want bind, cluster, tmpfs or volume", quote(value))
}

func mountBool(key, value string, given bool) (bool, error) {
	if !given {
		return true, nil
	}
	yes, err := strconv.ParseBool(value)
	if err != nil {
		return false, fmt.Errorf("%s %s: want true or false", key, quote(value))
	}
	return yes, nil
}

func propagation(value string) (string, error) {
	known := []string{"private", "rprivate", "shared", "rshared", "slave", "rslave"}
	if !slices.Contains(known, value) {
		return "", fmt.Errorf("bind-propagation %s: want one of %s", quote(value), strings.Join(known, ", "))
	}
	return value, nil
}

func bindRecursion(value string) (modelv1.BindRecursion, error) {
	known := map[string]modelv1.BindRecursion{
		"enabled":  modelv1.BindRecursion_BIND_RECURSION_UNSPECIFIED,
		"disabled": modelv1.BindRecursion_BIND_RECURSION_DISABLED,
		"writable": modelv1.BindRecursion_BIND_RECURSION_WRITABLE,
		"readonly": modelv1.BindRecursion_BIND_RECURSION_READONLY,
	}
	r, ok := known[strings.ToLower(value)]
	if !ok {
		return 0, fmt.Errorf("bind-recursive %s: want enabled, disabled, writable or readonly", quote(value))
	}
	return r, nil
}

func tmpfsMode(value string) (uint32, error) {
	n, err := strconv.ParseUint(value, 8, 32)
	if err != nil || n > 0o7777 {
		return 0, fmt.Errorf("tmpfs-mode %s: want an octal mode such as 1770", quote(value))
	}
	return uint32(n), nil
}

// checkMount returns an error if a mount lacks a field or has an option that does not fit
// its type.
func checkMount(m *modelv1.Mount, kinds map[string]bool) error {
	bind, tmpfs, volume := m.Type == modelv1.MountType_MOUNT_TYPE_BIND, m.Type == modelv1.MountType_MOUNT_TYPE_TMPFS, m.Type == modelv1.MountType_MOUNT_TYPE_VOLUME
	switch {
	case m.Target == "":
		return errors.New("target is missing")
	case !path.IsAbs(m.Target):
		return fmt.Errorf("target %s: want an absolute path", quote(m.Target))
	case bind && !path.IsAbs(m.Source):
		return fmt.Errorf("source %s: a bind mount requires an absolute path", quote(m.Source))
	case tmpfs && m.Source != "":
		return errors.New("a tmpfs has no source")
	case volumespec.IsCluster(m) && m.Source == "":
		return errors.New("source is missing: want the name of a cluster volume")
	case volumespec.IsCluster(m) && strings.HasPrefix(m.Source, "group:"):
		return iostreams.WithHint(errors.New("groups of volumes are not supported"), "give each replica a volume with source=data-{{.Task.Slot}}")
	case kinds["bind"] && !bind:
		return errors.New("bind options require type=bind")
	case m.BindRecursion > modelv1.BindRecursion_BIND_RECURSION_DISABLED && !m.ReadOnly:
		return errors.New("bind-recursive=writable and bind-recursive=readonly require readonly")
	case kinds["tmpfs"] && !tmpfs:
		return errors.New("tmpfs options require type=tmpfs")
	case kinds["volume"] && !volume:
		return errors.New("volume options require type=volume")
	}
	return nil
}
