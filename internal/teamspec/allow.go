package teamspec

import (
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/internal/networkspec"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// An AllowKind is the part of an entry of TeamSpec.allow before the "=".
type AllowKind string

// These are the kinds of exceptions that an admin can give to a team.
const (
	AllowBind       AllowKind = "bind"
	AllowCapability AllowKind = "cap"
	AllowDevice     AllowKind = "device"
	AllowHost       AllowKind = "host"
	AllowIdentity   AllowKind = "identity"
	AllowLabel      AllowKind = "label"
	AllowLogDriver  AllowKind = "log-driver"
	AllowMiddleware AllowKind = "middleware"
	AllowNetwork    AllowKind = "network"
	AllowNodePort   AllowKind = "node-port"
	AllowPort       AllowKind = "port"
	AllowResource   AllowKind = "resource"
	AllowSysctl     AllowKind = "sysctl"
	AllowUlimit     AllowKind = "ulimit"
	AllowUserns     AllowKind = "userns"
	AllowVolume     AllowKind = "volume"
)

const readOnlySuffix = ":ro"

// allowKinds has, for each kind, the form of its values and the function that returns the normal form of one, or "" if it is invalid.
var allowKinds = map[AllowKind]struct {
	form      string
	normalize func(string) string
}{
	AllowBind:       {"an absolute path, or PATH:ro", normalBind},
	AllowCapability: {"a capability, such as NET_ADMIN", knownCapability},
	AllowDevice:     {"a path or the name of a CDI device", matching(`^\S+$`)},
	AllowHost:       {"a host name, or *.DOMAIN", func(v string) string { return matching(`^(\*\.)?` + hostName + `$`)(strings.ToLower(v)) }},
	AllowIdentity:   {"expiry", matching(`^expiry$`)},
	AllowLabel:      {"the whole key of a label below traefik.http.routers, .services or .middlewares", normalLabel},
	AllowLogDriver:  {"journald", matching(`^journald$`)},
	AllowMiddleware: {"the name of a middleware of Traefik", normalMiddleware},
	AllowNetwork:    {"the name of a network that an operator creates", normalNetwork},
	AllowNodePort:   {"PORT or FIRST-LAST", normalPorts},
	AllowPort:       {"PORT or FIRST-LAST", normalPorts},
	AllowResource:   {"the kind of a generic resource", matching(`^[^\s=]+$`)},
	AllowSysctl:     {"the name of a sysctl, without a value", matching(`^[\w./-]+$`)},
	AllowUlimit:     {"the name of a ulimit, without a value", matching(`^[a-z]+$`)},
	AllowUserns:     {"host", matching(`^host$`)},
	AllowVolume:     {"options with spaces between them, such as type=nfs device=:/export o=addr=10.0.0.9", normalVolumeOptions},
}

const hostName = `[a-z0-9-]+(\.[a-z0-9-]+)*`

// quotable matches the entries that mean the same between single quotes in every shell. An admin copies them from the
// refusals that the user of a team reports.
var quotable = lazy.Regexp(`^[\w @%+=:,./*()\[\]-]+$`)

// ParseAllowance returns the normal form of "KIND=VALUE".
func ParseAllowance(text string) (string, error) {
	name, value, _ := strings.Cut(text, "=")
	kind, known := allowKinds[AllowKind(name)]
	if !known {
		return "", fmt.Errorf("%.40q: want KIND=VALUE with one of the kinds %s", name, slices.Sorted(maps.Keys(allowKinds)))
	}
	if value = kind.normalize(value); !quotable().MatchString(value) || len(text) > maxEntryBytes {
		return "", fmt.Errorf("%.80q: want %s", volumespec.HidePasswords(text), kind.form)
	}
	return name + "=" + value, nil
}

// Allowed returns the values of one kind that an admin has allowed.
func Allowed(team *modelv1.TeamSpec, kind AllowKind) (values []string) {
	for _, entry := range team.GetAllow() {
		if name, value, _ := strings.Cut(entry, "="); AllowKind(name) == kind {
			values = append(values, value)
		}
	}
	return values
}

// Allows reports whether an admin has allowed exactly this value.
func Allows(team *modelv1.TeamSpec, kind AllowKind, value string) bool {
	return slices.Contains(team.GetAllow(), string(kind)+"="+value)
}

// AllowsHostUsers reports whether the containers of a team may run without a user namespace.
func AllowsHostUsers(team *modelv1.TeamSpec) bool { return Allows(team, AllowUserns, "host") }

// CommonHost returns a host name or wildcard that both teams may use, or "".
func CommonHost(a, b *modelv1.TeamSpec) string {
	for _, x := range Allowed(a, AllowHost) {
		for _, y := range Allowed(b, AllowHost) {
			if coversHost(x, y) {
				return y
			}
			if coversHost(y, x) {
				return x
			}
		}
	}
	return ""
}

func coversHost(allowed, host string) bool {
	return allowed == host || allowed[0] == '*' && strings.HasSuffix(host, allowed[1:])
}

// CanGiveRoot reports whether an entry of TeamSpec.allow can let the team take over a node.
func CanGiveRoot(entry string) bool {
	name, value, _ := strings.Cut(entry, "=")
	if AllowKind(name) == AllowVolume {
		return strings.Contains(value, "bind") || !slices.ContainsFunc([]string{"type=nfs", "type=nfs4", "type=cifs", "type=tmpfs"},
			func(option string) bool { return strings.HasSuffix(value, option) })
	}
	return slices.Contains([]AllowKind{AllowBind, AllowCapability, AllowDevice}, AllowKind(name))
}

// matching compiles its pattern on use, so that commands without teams do not pay for it.
func matching(pattern string) func(string) string {
	return func(value string) string { return regexp.MustCompile(pattern).FindString(value) }
}

func normalBind(value string) string {
	source := strings.TrimSuffix(value, readOnlySuffix)
	if !path.IsAbs(source) || strings.Contains(source, ":") || slices.Contains(strings.Split(source, "/"), "..") {
		return ""
	}
	return path.Clean(source) + value[len(source):]
}

func normalCapability(name string) string { return strings.TrimPrefix(strings.ToUpper(name), "CAP_") }

func knownCapability(name string) string {
	if _, known := containerspec.Capability(name); !known {
		return ""
	}
	return normalCapability(name)
}

func normalNetwork(name string) string {
	var f faults.List
	if f.Name("network", name); len(f) > 0 || networkspec.IsReserved(name) {
		return ""
	}
	return name
}

// A PortRange contains the ports from First to Last, for TCP and UDP.
type PortRange struct{ First, Last uint16 }

// AllowedPorts returns the values of AllowPort or AllowNodePort. They can overlap.
func AllowedPorts(team *modelv1.TeamSpec, kind AllowKind) (ranges []PortRange) {
	for _, value := range Allowed(team, kind) {
		if r, ok := parsePorts(value); ok {
			ranges = append(ranges, r)
		}
	}
	return ranges
}

func parsePorts(value string) (r PortRange, ok bool) {
	from, to, isRange := strings.Cut(value, "-")
	if !isRange {
		to = from
	}
	first, firstErr := strconv.ParseUint(from, 10, 16)
	last, lastErr := strconv.ParseUint(to, 10, 16)
	return PortRange{uint16(first), uint16(last)}, firstErr == nil && lastErr == nil && 0 < first && first <= last
}

func normalPorts(value string) string {
	switch r, ok := parsePorts(value); {
	case !ok:
		return ""
	case r.First == r.Last:
		return strconv.Itoa(int(r.First))
	default:
		return fmt.Sprintf("%d-%d", r.First, r.Last)
	}
}

// AllowsVolumeOptions reports whether a volume of the team may have the options of the local driver.
func AllowsVolumeOptions(team *modelv1.TeamSpec, options map[string]string) bool {
	return len(options) == 0 || Allows(team, AllowVolume, volumeOptionsText(options))
}

// volumeOptionsText returns the value of AllowVolume for options, without passwords. It returns "" for options that could
// hide others: in a value with a space, or in a password with commas or placeholders.
func volumeOptionsText(options map[string]string) string {
	var words []string
	for key, visible := range volumespec.VisibleOptions(options) {
		if value := options[key]; strings.ContainsAny(key, " =") || strings.Contains(visible, " ") || strings.Contains(value, ",,") || strings.Contains(value, "{{") {
			return ""
		}
		words = append(words, key+"="+visible)
	}
	slices.Sort(words)
	return strings.Join(words, " ")
}

func normalVolumeOptions(value string) string {
	options := map[string]string{}
	for word := range strings.FieldsSeq(value) {
		key, text, _ := strings.Cut(word, "=")
		options[key] = text
	}
	m := &modelv1.Mount{Type: modelv1.MountType_MOUNT_TYPE_VOLUME, Source: "any", VolumeOptions: options}
	volumespec.ReplacePasswords(&modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Mounts: []*modelv1.Mount{m}}}, "any") // a hidden one is not valid
	if volumespec.ValidateMount(m) != nil {
		return ""
	}
	return volumeOptionsText(volumespec.DriverOptions(m))
}
