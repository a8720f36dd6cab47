package spec

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/lazy"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// devices returns the devices of a flag. Each can be there once, because --device-rm names only the source.
func (p *parser) devices(name string) []*modelv1.Device {
	var out []*modelv1.Device
	for _, text := range p.trimmed(name) {
		d := parseDevice(text)
		if err := containerspec.ValidateDevice(d); err != nil {
			p.refuse(name, text, err)
		}
		p.check(!slices.ContainsFunc(out, func(o *modelv1.Device) bool { return o.GetSource() == d.GetSource() }),
			fmt.Sprintf("--%s %s: the device is given twice", name, quote(text)))
		out = append(out, d)
	}
	return out
}

// devicePermissions matches a path with permissions. Numbers after a colon, also hexadecimal ones, belong to the
// path, as in many paths below /dev/serial.
var devicePermissions = lazy.Regexp(`^(/.+):([a-zA-Z]*[g-zG-Z][a-zA-Z]*)$`)

// parseDevice parses "PATH[:PATH][:rwm]" or the name of a CDI device. Defaults stay empty.
func parseDevice(text string) *modelv1.Device {
	d := &modelv1.Device{Source: text}
	if m := devicePermissions().FindStringSubmatch(text); m != nil {
		d.Source, d.Permissions = m[1], orderPermissions(strings.ToLower(m[2]))
	}
	if source, target, found := strings.Cut(d.GetSource(), ":/"); found {
		d.Source, d.Target = source, "/"+target
	}
	if d.GetTarget() == d.GetSource() {
		d.Target = ""
	}
	return d
}

// orderPermissions returns the letters of mode in the order of "rwm", and "" for all of them. A mode with
// other letters is invalid, and stays as it is.
func orderPermissions(mode string) string {
	if strings.Trim(mode, containerspec.AllDevicePermissions) != "" {
		return mode
	}
	ordered := ""
	for _, r := range containerspec.AllDevicePermissions {
		if strings.ContainsRune(mode, r) {
			ordered += string(r)
		}
	}
	if ordered == containerspec.AllDevicePermissions {
		return ""
	}
	return ordered
}

// changeDevices applies --device-rm and --device-add. To remove a device, its source is enough.
func (p *parser) changeDevices(devices []*modelv1.Device) []*modelv1.Device {
	var removed []string
	for _, text := range p.trimmed("device-rm") {
		removed = append(removed, parseDevice(text).GetSource())
	}
	added, source := p.devices("device-add"), (*modelv1.Device).GetSource
	if usesOtherName(p, "device-rm", devices, added, source, func(d *modelv1.Device) []string { return []string{d.GetTarget()} }) {
		return devices
	}
	return replace(without(devices, removed, source), added, source)
}

// ParseGenericResource parses "KIND=NUMBER".
func ParseGenericResource(text string) (kind string, n int64, err error) {
	kind, number, _ := strings.Cut(text, "=")
	kind = strings.TrimSpace(kind)
	count, err := ParseCount(strings.TrimSpace(number))
	if err != nil || count == 0 || !containerspec.ValidResourceKind(kind) {
		return "", 0, fmt.Errorf("%s: want KIND=NUMBER, such as gpu=1", quote(text))
	}
	return kind, int64(count), nil
}

// genericResources returns the amounts of a flag, by kind.
func (p *parser) genericResources(name string) map[string]int64 {
	out := map[string]int64{}
	for _, text := range p.trimmed(name) {
		kind, n, err := ParseGenericResource(text)
		if err != nil {
			p.check(false, fmt.Sprintf("--%s %v", name, err))
		}
		out[kind] = n
	}
	return out
}

// addGenericResources adds the resources of a flag to the reservations.
func (p *parser) addGenericResources(t *modelv1.TaskTemplate, name string) {
	more := p.genericResources(name)
	if len(more) == 0 {
		return
	}
	t.Reservations = cmp.Or(t.Reservations, &modelv1.Resources{})
	if t.Reservations.Generic == nil {
		t.Reservations.Generic = map[string]int64{}
	}
	maps.Copy(t.Reservations.Generic, more)
}
