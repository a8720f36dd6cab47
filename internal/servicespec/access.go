package servicespec

import (
	"cmp"
	"fmt"
	"path"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// An access is one setting that decides what a service runs or can reach, such as one bind mount.
type access struct {
	// text describes the setting. whole has the parts that text may have shortened.
	text, whole string
	// hidden has the rest of the setting. It is only compared, because it can contain a password.
	hidden string
	// rank orders the settings of a kind. The lowest one is the most dangerous.
	rank int
}

func (a access) identity() string { return a.text + "\x00" + a.whole }

// An accessKind lists the settings of one kind, either from the template or from the spec.
type accessKind struct {
	name       string
	ofTemplate func(*modelv1.TaskTemplate) []access
	ofSpec     func(*modelv1.ServiceSpec) []access
	// restricts is true if the removal of such a setting is what gives more access.
	restricts bool
}

func (k accessKind) list(v Version) []access {
	switch {
	case v.Service == nil:
		return nil
	case k.ofSpec != nil:
		return k.ofSpec(v.Service.GetSpec())
	}
	return k.ofTemplate(v.Template)
}

// accessKinds has the settings whose values the audit trail shows, the most dangerous ones first. docs/how-to/audit.md has the
// same list. Do not add a text in which users put passwords.
var accessKinds = []accessKind{
	{name: "image", ofTemplate: imageAccess},
	{name: "CSI node plugin", ofTemplate: func(t *modelv1.TaskTemplate) []access { // it has all rights on its host
		driver := t.GetContainer().GetCsiNode()
		return accessIf(driver != "", named(driver))
	}},
	{name: "host namespace", ofTemplate: func(t *modelv1.TaskTemplate) []access {
		return append(accessIf(len(t.GetNetworks()) == 0, named("network")), accessIf(!containerspec.HasUserNamespace(t), named("user"))...)
	}},
	{name: "capability", ofTemplate: func(t *modelv1.TaskTemplate) []access { return each(t.GetContainer().GetCapAdd(), capabilityAccess) }},
	{name: "bind mount", ofTemplate: func(t *modelv1.TaskTemplate) []access { return hostMounts(t, true) }},
	{name: "volume on a host path", ofTemplate: func(t *modelv1.TaskTemplate) []access { return hostMounts(t, false) }},
	{name: "device", ofTemplate: func(t *modelv1.TaskTemplate) []access { return each(t.GetContainer().GetDevices(), deviceAccess) }},
	{name: "published port", ofSpec: func(s *modelv1.ServiceSpec) []access { return portAccess(s.GetPorts()) }},
	{name: "host port", ofTemplate: func(t *modelv1.TaskTemplate) []access { return portAccess(t.GetHostPorts()) }},
	{name: "secret", ofTemplate: func(t *modelv1.TaskTemplate) []access { return each(t.GetSecrets(), fileAccess) }},
	{name: "identity", ofTemplate: identityAccess},
	{name: "security option", restricts: true, ofTemplate: func(t *modelv1.TaskTemplate) []access {
		return accessIf(t.GetContainer().GetNoNewPrivileges(), named("no-new-privileges"))
	}},
	{name: "dropped capability", restricts: true, ofTemplate: func(t *modelv1.TaskTemplate) []access {
		return each(t.GetContainer().GetCapDrop(), capabilityAccess)
	}},
	{name: "container defaults", ofTemplate: func(t *modelv1.TaskTemplate) []access { // they decide on AppArmor and on setuid binaries
		return []access{{text: fmt.Sprint(t.GetDefaults())}}
	}},
	{name: "generic resource", ofTemplate: func(t *modelv1.TaskTemplate) []access { return keyAccess(t.GetReservations().GetGeneric()) }},
	{name: "sysctl", ofTemplate: func(t *modelv1.TaskTemplate) []access { return keyAccess(t.GetContainer().GetSysctls()) }},
	{name: "ulimit", ofTemplate: func(t *modelv1.TaskTemplate) []access {
		return each(t.GetContainer().GetUlimits(), func(u *modelv1.Ulimit) access {
			return access{text: fmt.Sprintf("%s=%d:%d", shown(u.GetName(), maxShownName), u.GetSoft(), u.GetHard())}
		})
	}},
	{name: "config", ofTemplate: func(t *modelv1.TaskTemplate) []access { return each(t.GetConfigs(), fileAccess) }},
}

// Limits for the text of users in a Difference, in bytes. A longer text loses its middle. They are chosen so that the
// longest value has 256 bytes.
const (
	maxShownName   = 128
	maxShownImage  = 176
	maxShownDigest = 79
	maxShownSource = 128
	maxShownTarget = 64
	maxShownOption = 16
)

func named(name string) access { return access{text: shown(name, maxShownName), whole: name} }

func accessIf(has bool, a access) []access {
	if !has {
		return nil
	}
	return []access{a}
}

func each[T any](list []T, describe func(T) access) (out []access) {
	for _, item := range list {
		out = append(out, describe(item))
	}
	return out
}

// keyAccess shows the keys of a map, and hides its values.
func keyAccess[V any](settings map[string]V) (out []access) {
	for key, value := range settings {
		a := named(key)
		a.hidden = fmt.Sprint(value)
		out = append(out, a)
	}
	return out
}

// imageAccess shortens the name and the digest separately, so that a long name does not hide the digest.
func imageAccess(t *modelv1.TaskTemplate) []access {
	image := t.GetContainer().GetImage()
	name, digest, hasDigest := strings.Cut(image, "@")
	a := access{text: shown(name, maxShownImage), whole: image}
	if hasDigest {
		a.text += "@" + shown(digest, maxShownDigest)
	}
	return accessIf(image != "", a)
}

func capabilityAccess(name string) access {
	name = containerspec.CapabilityName(name)
	a := named(name)
	switch {
	case name == "ALL":
	case strings.HasPrefix(name, "CAP_SYS_") && !containerspec.IsDefaultCapability(name):
		a.rank = 1
	case !containerspec.IsDefaultCapability(name):
		a.rank = 2
	default:
		a.rank = 3
	}
	return a
}

// hostMounts lists either the bind mounts, or the volumes whose options name a path of the host. That path is hidden, as every
// option of a volume is. A source that is nearer to the root directory gives more access, and so does a writable one.
func hostMounts(t *modelv1.TaskTemplate, binds bool) (out []access) {
	for _, m := range t.GetContainer().GetMounts() {
		hostPath := volumespec.HostPath(m)
		if isBind := m.GetType() == modelv1.MountType_MOUNT_TYPE_BIND; hostPath == "" || isBind != binds {
			continue
		}
		a := access{whole: m.GetSource() + "\x00" + m.GetTarget(), hidden: encoded(m)}
		options := "rw"
		if m.GetReadOnly() {
			options, a.rank = "ro", 1
		}
		if m.GetPropagation() != "" {
			options += "," + shown(m.GetPropagation(), maxShownOption)
		}
		if m.GetBindRecursion() == modelv1.BindRecursion_BIND_RECURSION_WRITABLE {
			options += ",bind-recursive=writable"
		}
		if !HasPlaceholders(hostPath) { // a placeholder can stand for any path
			a.rank += 2 * strings.Count(strings.TrimSuffix(path.Clean(hostPath), "/"), "/")
		}
		a.text = shownPath(m.GetSource(), maxShownSource) + ":" + shownPath(m.GetTarget(), maxShownTarget) + ":" + options
		out = append(out, a)
	}
	return out
}

func deviceAccess(d *modelv1.Device) access {
	a := access{text: shownPath(d.GetSource(), maxShownSource), whole: d.GetSource() + "\x00" + d.GetTarget()}
	if !containerspec.IsCDIDevice(d.GetSource()) {
		a.text += ":" + shownPath(cmp.Or(d.GetTarget(), d.GetSource()), maxShownTarget) + ":" + shown(cmp.Or(d.GetPermissions(), "rwm"), maxShownOption)
	}
	return a
}

// portAccess has one item for each port and range of clients, so that a new range stands out. Wider ranges come first.
func portAccess(ports []*modelv1.PublishedPort) (out []access) {
	for _, p := range ports {
		port := fmt.Sprintf("%d:%d/%s from ", p.GetPublished(), p.GetTarget(), portspec.Of(p).Protocol())
		if !portspec.IsLimited(p) {
			out = append(out, access{text: port + portspec.AllClients})
			continue
		}
		for _, from := range p.GetFrom() {
			clients, _ := portspec.ParseClients(from) // Complete has checked it
			out = append(out, access{text: port + shown(from, maxShownName), rank: 1 + clients.Bits()})
		}
	}
	return out
}

func fileAccess(r *modelv1.FileReference) access {
	a := named(r.GetName())
	a.hidden = encoded(r)
	return a
}

func identityAccess(t *modelv1.TaskTemplate) []access {
	a := access{text: "without login", hidden: encoded(t.GetIdentity())}
	if t.GetIdentity().GetLogin() {
		a.text = "with login"
	}
	return accessIf(t.GetIdentity() != nil, a)
}

// encoded returns bytes that are equal for equal messages.
func encoded(m proto.Message) string {
	data, _ := proto.MarshalOptions{Deterministic: true}.Marshal(m) // the message was decoded from a request, so it can be encoded
	return string(data)
}

// shownPath is shown for a path. Another spelling, such as "/./etc//", does not hide the path. It keeps a path with "..", whose
// meaning depends on the links of the host.
func shownPath(name string, limit int) string {
	if name != "" && !strings.Contains(name, "..") {
		name = path.Clean(name)
	}
	if strings.Contains(name, ":") { // it would look like a separator
		return quoted(name, limit)
	}
	return shown(name, limit)
}

// shown returns the text of a user as printable ASCII of at most limit bytes. It quotes a text that could be mistaken for something else.
func shown(text string, limit int) string {
	isSpecial := func(r rune) bool { return r <= ' ' || r > '~' || strings.ContainsRune(`"\,`, r) }
	if len(text) > limit || strings.ContainsFunc(text, isSpecial) {
		return quoted(text, limit)
	}
	return text
}

// quoted quotes text. If the result would exceed limit bytes, it has only both ends, as in "/srv/a"..."z/etc".
func quoted(text string, limit int) string {
	out := strconv.QuoteToASCII(text)
	for n := min(len(text), limit) / 2; len(out) > limit && n >= 0; n-- {
		out = strconv.QuoteToASCII(text[:n]) + "..." + strconv.QuoteToASCII(text[len(text)-n:])
	}
	return out
}
