package exec

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Volumes manages the volumes of this host: directories that outlive the containers that use
// them. Its methods are safe for concurrent use and may be repeated, also by the next process.
type Volumes interface {
	// Attach returns the directory with the data of a volume, and creates the volume if it does
	// not exist. The task uses the volume until Detach. It returns [ErrRejected] if this host can
	// never provide the volume.
	Attach(ctx context.Context, task id.ID, v Volume) (dir string, err error)
	// Fill copies the content, owner and mode of the directory source into an attached volume that
	// is empty. It does nothing if the volume has content. An interrupted copy is completed or
	// repeated by the next call.
	Fill(ctx context.Context, task id.ID, v Volume, source string) error
	// Unmount unmounts the file systems of a task whose container has ended, unless one of another task uses them.
	// The next task can start on another host, and many file systems can be mounted on one host only.
	Unmount(ctx context.Context, task id.ID) error
	// Detach ends the use of all volumes by a task whose container does not exist any more. It
	// deletes the task's anonymous volumes.
	Detach(ctx context.Context, task id.ID) error
}

// A Volume is a volume as a mount of a task describes it.
type Volume struct {
	// Name is the name of the volume. It is empty for an anonymous volume, which belongs to the task.
	Name string
	// Target is the path in the container. It identifies an anonymous volume of the task.
	Target string
	// Labels and Options apply only if the volume is created.
	Labels, Options map[string]string
	// CheckOptions is true if the task must not get a volume that was used with other options.
	CheckOptions bool
	// Pin is set if the managers have bound the volume to this node.
	Pin *Pin
	// MustExist is true if the volume has to exist already, because the task has used it.
	MustExist bool
}

// A Pin identifies the data of a pinned volume.
type Pin struct {
	// ID is kept beside the data.
	ID id.ID
	// Used is true if the data must exist, because a task has used the volume.
	Used bool
}

// pinOption is the volume option that binds a volume to the node of its first task.
const pinOption = "pin"

// IsPinned reports whether m is the mount of a pinned volume.
func IsPinned(m *modelv1.Mount) bool {
	pinned, _ := parsePin(m.GetVolumeOptions()[pinOption])
	return pinned && m.GetType() == modelv1.MountType_MOUNT_TYPE_VOLUME
}

// parsePin returns the value of the option pin.
func parsePin(text string) (pinned, valid bool) {
	switch strings.ToLower(strings.TrimSpace(text)) {
	case "true", "1":
		return true, true
	case "false", "0":
		return false, true
	}
	return false, false
}

// DriverOptions returns the volume options of m that are for the driver.
func DriverOptions(m *modelv1.Mount) map[string]string {
	out := maps.Clone(m.GetVolumeOptions())
	delete(out, pinOption)
	return out
}

// DifferingOptions returns the options that other lacks or has with another value, for example
// "device=/srv/a, no o".
func DifferingOptions(options, other map[string]string) string {
	var out []string
	for k, v := range options {
		if o, ok := other[k]; !ok || o != v {
			out = append(out, k+"="+v)
		}
	}
	for k := range other {
		if _, ok := options[k]; !ok {
			out = append(out, "no "+k)
		}
	}
	slices.Sort(out)
	return strings.Join(out, ", ")
}

// VolumeOf returns the volume of a mount whose placeholders are replaced. pins has the task's pinned
// volumes, by name, also those whose mounts do not have the option pin.
func VolumeOf(m *modelv1.Mount, pins map[string]Pin) (Volume, error) {
	v := Volume{Name: m.GetSource(), Target: m.GetTarget(), Labels: m.GetVolumeLabels(), Options: DriverOptions(m), CheckOptions: m.GetCheckOptions()}
	if pin, ok := pins[v.Name]; ok {
		v.Pin = &pin
	} else if IsPinned(m) {
		return v, Rejected(fmt.Errorf("volume %s is not pinned to this node any more", v.Name))
	}
	return v, nil
}

// A PinnedVolume is a pinned volume as the template of its service describes it.
type PinnedVolume struct {
	Name   string
	Labels map[string]string
}

// PinnedVolumes returns the pinned volumes of a task with this template, in the order of its mounts. The
// managers need their names and labels before they choose a node. So these can contain placeholders for the
// service and the slot, but not for the node or the task.
func PinnedVolumes(t *modelv1.TaskTemplate, service *modelv1.Service, slot uint64) (out []PinnedVolume, err error) {
	for _, m := range t.GetContainer().GetMounts() {
		if !IsPinned(m) {
			continue
		}
		name, err := VolumeName(m, service, slot)
		if err != nil {
			return nil, fmt.Errorf("the name of a pinned volume can contain .Service and .Task.Slot: %w", err)
		}
		labels := maps.Clone(m.GetVolumeLabels())
		for key, text := range labels {
			if labels[key], err = expand(text, slotValues(service, slot)); err != nil {
				return nil, fmt.Errorf("the labels of a pinned volume can contain .Service and .Task.Slot: %w", err)
			}
		}
		if !slices.ContainsFunc(out, func(v PinnedVolume) bool { return v.Name == name }) {
			out = append(out, PinnedVolume{Name: name, Labels: labels})
		}
	}
	return out, nil
}

// VolumeName returns the name of the volume of a mount. It returns an error if the name depends on the
// node or the task.
func VolumeName(m *modelv1.Mount, service *modelv1.Service, slot uint64) (string, error) {
	return expand(m.GetSource(), slotValues(service, slot))
}

// VolumeNameOn is VolumeName for a task on a node. It returns an error if the name depends on the id of the task.
func VolumeNameOn(m *modelv1.Mount, service *modelv1.Service, slot uint64, node *modelv1.Node) (string, error) {
	values := struct {
		slotPlaceholders
		Node nodePlaceholders
	}{slotPlaceholders: slotValues(service, slot)}
	x, _ := id.FromBytes(node.GetId()) // zero for a node that was removed
	description := node.GetDescription()
	values.Node.ID, values.Node.Hostname = x.String(), description.GetHostname()
	values.Node.Platform.OS, values.Node.Platform.Architecture = description.GetOs(), description.GetArchitecture()
	return expand(m.GetSource(), values)
}

// slotPlaceholders holds the values that are known before a task has a node.
type slotPlaceholders struct {
	Service struct {
		ID, Name string
		Labels   map[string]string
	}
	Task struct{ Slot string }
}

func slotValues(service *modelv1.Service, slot uint64) (values slotPlaceholders) {
	x, _ := id.FromBytes(service.GetId()) // zero for a service without an id, which is only validated
	values.Service.ID, values.Service.Name, values.Service.Labels = x.String(), service.GetSpec().GetName(), service.GetSpec().GetLabels()
	values.Task.Slot = strconv.FormatUint(slot, 10)
	return values
}

// LocalDriver is the only volume driver, and the default.
const LocalDriver = "local"

// maxVolumeName limits the name of a volume in bytes, because it is the name of a directory.
const maxVolumeName = 255

// volumeName is Docker's pattern for the names of volumes.
var volumeName = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9_.-]+$`)

// ValidateVolumeName returns an error if a volume cannot have the name.
func ValidateVolumeName(name string) error {
	switch {
	case strings.ContainsRune(name, '/'):
		return fmt.Errorf("volume %.60q: a path needs type=bind", name)
	case len(name) > maxVolumeName:
		return fmt.Errorf("volume %.60q…: the name has %d bytes, at most %d are allowed", name, len(name), maxVolumeName)
	case !volumeName.MatchString(name):
		return fmt.Errorf("volume %.60q: want at least two letters, digits, _, . and -, with a letter or digit first", name)
	}
	return nil
}

// requiredWith lists, for each option of the local driver, the options that it needs. These are
// Docker's rules.
var requiredWith = map[string][]string{"type": {"device"}, "device": {"type"}, "o": {"type", "device"}}

// ValidateVolumeDriver returns an error for a driver or an option that volumes do not have.
func ValidateVolumeDriver(driver string, options map[string]string) error {
	if driver != "" && driver != LocalDriver {
		return fmt.Errorf("volume driver %.60q is not supported: want %s, whose options type, device and o also mount network storage", driver, LocalDriver)
	}
	var errs []error
	for _, key := range slices.Sorted(maps.Keys(options)) {
		if key == pinOption {
			if _, valid := parsePin(options[key]); !valid {
				errs = append(errs, fmt.Errorf("volume option pin=%.60s: want true or false", options[key]))
			}
			continue
		}
		if key == "size" { // Docker accepts it on file systems with quotas
			errs = append(errs, errors.New("volume option size is not supported: mount a file system of that size with the options type and device"))
			continue
		}
		needs, known := requiredWith[key]
		if !known {
			errs = append(errs, fmt.Errorf("volume option %.60q is not supported: want type, device, o or pin", key))
			continue
		}
		for _, other := range needs {
			if options[other] == "" {
				errs = append(errs, fmt.Errorf("volume option %s also needs the option %s", key, other))
			}
		}
	}
	if HasHiddenPassword(options) {
		errs = append(errs, fmt.Errorf("volume option o: the password is missing: replace %s by the password", hiddenPassword))
	}
	return errors.Join(errs...)
}

// ValidateVolume returns an error for a mount of a volume that no node could provide. Its
// placeholders are replaced.
func ValidateVolume(m *modelv1.Mount) error {
	errs := []error{ValidateVolumeDriver(m.GetVolumeDriver(), m.GetVolumeOptions())}
	switch {
	case m.GetSource() != "":
		errs = append(errs, ValidateVolumeName(m.GetSource()))
	case IsPinned(m):
		errs = append(errs, errors.New("a pinned volume needs a name: source=NAME"))
	}
	if p := m.GetVolumeSubpath(); p != "" && !filepath.IsLocal(p) {
		errs = append(errs, fmt.Errorf("volume-subpath %.60q: want a relative path in the volume", p))
	}
	return errors.Join(errs...)
}
