// Package volumespec has the rules for the names and options of volumes, and hides the passwords in these options.
//
// Package placeholder expands the names, manager/control/volumes pins volumes, and agent/volume has their data.
package volumespec

import (
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/lazy"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// These volume options are for the managers, not for the driver.
const (
	// PinOption binds a volume to the node of its first task if it is true, and marks a cache if it is false.
	PinOption = "pin"
	// SharingOption lets several tasks of one program write a volume. Its only value is sharingAll.
	SharingOption = "sharing"
	sharingAll    = "all"
)

// IsPinned reports whether m has the option pin=true. [Pins] also knows the default.
func IsPinned(m *modelv1.Mount) bool {
	pinned, _ := parsePin(m.GetVolumeOptions()[PinOption])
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
	delete(out, PinOption)
	delete(out, SharingOption)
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

// LocalDriver is the only volume driver, and the default.
const LocalDriver = "local"

// maxVolumeName limits the name of a volume in bytes, because it is the name of a directory.
const maxVolumeName = 255

// volumeName is Docker's pattern for the names of volumes.
var volumeName = lazy.Regexp(`^[a-zA-Z0-9][a-zA-Z0-9_.-]+$`)

// ValidateName returns an error if a volume cannot have the name.
func ValidateName(name string) error {
	switch {
	case strings.ContainsRune(name, '/'):
		return fmt.Errorf("volume %.60q: a path needs type=bind", name)
	case len(name) > maxVolumeName:
		return fmt.Errorf("volume %.60q…: the name has %d bytes, at most %d are allowed", name, len(name), maxVolumeName)
	case !volumeName().MatchString(name):
		return fmt.Errorf("volume %.60q: want at least two letters, digits, _, . and -, with a letter or digit first", name)
	}
	return nil
}

// requiredWith lists, for each option of the local driver, the options that it needs. These are
// Docker's rules.
var requiredWith = map[string][]string{"type": {"device"}, "device": {"type"}, "o": {"type", "device"}}

// ValidateDriver returns an error for a driver or an option that volumes do not have.
func ValidateDriver(driver string, options map[string]string) error {
	if driver != "" && driver != LocalDriver {
		return fmt.Errorf("volume driver %.60q is not supported: want %s, whose options type, device and o also mount network storage; "+
			"a volume of a CSI driver needs a mount with type=cluster", driver, LocalDriver)
	}
	var errs []error
	for _, key := range slices.Sorted(maps.Keys(options)) {
		if key == PinOption {
			if _, valid := parsePin(options[key]); !valid {
				errs = append(errs, fmt.Errorf("volume option pin=%.60s: want true or false", options[key]))
			}
			continue
		}
		if key == SharingOption {
			if options[key] != sharingAll {
				errs = append(errs, fmt.Errorf("volume option sharing=%.60s: want %s", options[key], sharingAll))
			}
			continue
		}
		if key == "size" { // Docker accepts it on file systems with quotas
			errs = append(errs, errors.New("volume option size is not supported: mount a file system of that size with the options type and device"))
			continue
		}
		needs, known := requiredWith[key]
		if !known {
			errs = append(errs, fmt.Errorf("volume option %.60q is not supported: want type, device, o, pin or sharing", key))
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

// ValidateMount returns an error for a mount of a volume that no node could provide. Its
// placeholders are replaced.
func ValidateMount(m *modelv1.Mount) error {
	errs := []error{ValidateDriver(m.GetVolumeDriver(), m.GetVolumeOptions())}
	switch {
	case m.GetSource() != "":
		errs = append(errs, ValidateName(m.GetSource()))
	case IsPinned(m):
		errs = append(errs, errors.New("a pinned volume needs a name: source=NAME"))
	}
	if p := m.GetVolumeSubpath(); path.IsAbs(p) || strings.HasPrefix(path.Clean(p)+"/", "../") {
		errs = append(errs, fmt.Errorf("volume-subpath %.60q: want a relative path in the volume", p))
	}
	return errors.Join(errs...)
}

// HasNamedVolumes reports whether t mounts a volume that outlives its task, so that other tasks can use it too.
func HasNamedVolumes(t *modelv1.TaskTemplate) bool {
	return slices.ContainsFunc(t.GetContainer().GetMounts(), IsNamedVolume)
}

// IsNamedVolume reports whether m is a volume with a name, or one whose options name a file system.
func IsNamedVolume(m *modelv1.Mount) bool {
	return m.GetType() == modelv1.MountType_MOUNT_TYPE_VOLUME && (m.GetSource() != "" || m.GetVolumeOptions()["device"] != "")
}
