package containerspec

import (
	"cmp"
	"fmt"
	"path"
	"strings"
	"unicode"

	"github.com/skep-project/skep/internal/lazy"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// AllDevicePermissions are the permissions of a device that names none.
const AllDevicePermissions = "rwm"

// cdiName matches the name of a CDI device: VENDOR/CLASS=DEVICE.
//
// Source: the Container Device Interface specification, "CDI JSON Specification".
var cdiName = lazy.Regexp(`^[a-zA-Z]([a-zA-Z0-9_.-]*[a-zA-Z0-9])?/[a-zA-Z]([a-zA-Z0-9_.-]*[a-zA-Z0-9])?=[a-zA-Z0-9]([a-zA-Z0-9_.:-]*[a-zA-Z0-9])?$`)

// IsCDIDevice reports whether the source of a device is the name of a CDI device and not a path.
func IsCDIDevice(source string) bool { return cdiName().MatchString(source) }

// ValidateDevices returns the reasons for which no container could get all of the devices.
func ValidateDevices(devices []*modelv1.Device) (faults []error) {
	targets := map[string]bool{}
	for _, d := range devices {
		if err := ValidateDevice(d); err != nil {
			faults = append(faults, err)
		}
		target := cmp.Or(d.GetTarget(), d.GetSource())
		if targets[target] {
			faults = append(faults, fmt.Errorf("device %.100q: the container has another device at %.100q", d.GetSource(), target))
		}
		targets[target] = true
	}
	return faults
}

// ValidateDevice returns an error if no node can have the device d.
func ValidateDevice(d *modelv1.Device) error {
	source, target := d.GetSource(), d.GetTarget()
	if IsCDIDevice(source) {
		if target != "" || d.GetPermissions() != "" {
			return fmt.Errorf("device %s: a CDI device has neither a path in the container nor permissions", source)
		}
		return nil
	}
	if !isFile(source) || strings.HasSuffix(source, ":") {
		return fmt.Errorf("device %.100q: want the path of a device, such as /dev/ttyUSB0, or the name of a CDI device, such as nvidia.com/gpu=all", source)
	}
	if target != "" && (!isFile(target) || strings.Contains(target, ":")) {
		return fmt.Errorf("device %s: path %.100q in the container: want an absolute path without a colon", source, target)
	}
	if !validPermissions(d.GetPermissions()) {
		return fmt.Errorf("device %s: permissions %.100q: want letters of rwm", source, d.GetPermissions())
	}
	return nil
}

// isFile reports whether p is an absolute path in its shortest form, and not the root. Lists show the path,
// so it has only printable characters.
func isFile(p string) bool {
	return path.IsAbs(p) && path.Clean(p) == p && p != "/" && !strings.ContainsFunc(p, func(r rune) bool { return !unicode.IsPrint(r) })
}

// validPermissions reports whether p has letters of "rwm", each at most once.
func validPermissions(p string) bool {
	for i, r := range p {
		if !strings.ContainsRune(AllDevicePermissions, r) || strings.ContainsRune(p[:i], r) {
			return false
		}
	}
	return true
}

// MaxOfferedDevices is the number of devices that a node can offer. It does not offer those after it in
// the order of their names.
const MaxOfferedDevices = 1000

// ValidateDevicePattern returns an error if pattern matches neither paths of devices nor names of CDI
// devices. Patterns have the syntax of [path.Match].
func ValidateDevicePattern(pattern string) error {
	if _, err := path.Match(pattern, ""); err != nil || !isFile(pattern) && !isCDIPattern(pattern) {
		return fmt.Errorf("%.100q: want a path such as /dev/ttyUSB*, or CDI devices such as nvidia.com/gpu=*", pattern)
	}
	return nil
}

// isCDIPattern reports whether pattern names a vendor, a class and devices.
func isCDIPattern(pattern string) bool {
	kind, device, _ := strings.Cut(pattern, "=")
	vendor, class, _ := strings.Cut(kind, "/")
	return vendor != "" && class != "" && device != ""
}

// MaxGenericResources is the number of kinds of generic resources that a node can offer. Managers ignore
// those after it in the order of their names.
const MaxGenericResources = 100

// resourceKind matches the kind of a generic resource.
var resourceKind = lazy.Regexp(`^[a-zA-Z0-9]([a-zA-Z0-9_./-]{0,62}[a-zA-Z0-9])?$`)

// ValidResourceKind reports whether kind can be the kind of a generic resource, such as "gpu".
func ValidResourceKind(kind string) bool { return resourceKind().MatchString(kind) }
