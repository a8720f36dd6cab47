package spec

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/shell"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// updateLists applies the -rm and -add flags of an update. Removals come first, so that
// one command can replace an entry.
func (p *parser) updateLists(svc *modelv1.ServiceSpec, tpl *modelv1.TaskTemplate) {
	c := tpl.Container
	svc.Labels = p.changePairs("label", svc.Labels)
	c.Labels = p.changePairs("container-label", c.Labels)
	c.Sysctls = p.changePairs("sysctl", c.Sysctls)
	c.Env = mergeEnv(remove(p, "env-rm", c.Env, envKey), p.envFlags("env-add"))
	c.Groups = union(remove(p, "group-rm", c.Groups, identity), p.f.StringSlice("group-add"))
	c.Hosts = union(p.withoutHosts(c.Hosts), p.hosts("host-add"))
	c.Dns = p.changeDNS(c.Dns)
	c.Mounts = p.changeMounts(c.Mounts)
	c.Ulimits = replace(remove(p, "ulimit-rm", c.Ulimits, (*modelv1.Ulimit).GetName),
		p.ulimits("ulimit-add"), (*modelv1.Ulimit).GetName)
	c.Devices = p.changeDevices(c.Devices)
	for _, kind := range p.trimmed("generic-resource-rm") {
		delete(tpl.GetReservations().GetGeneric(), kind)
	}
	p.addGenericResources(tpl, "generic-resource-add")
	tpl.Secrets, tpl.Configs = p.changeFiles("secret", tpl.Secrets), p.changeFiles("config", tpl.Configs)
	p.changeCapabilities(c)
	p.changePlacement(tpl)
	p.changePorts(svc, tpl)
}

// changeMounts applies --mount-rm and --mount-add.
func (p *parser) changeMounts(mounts []*modelv1.Mount) []*modelv1.Mount {
	added, target := p.mounts("mount-add"), (*modelv1.Mount).GetTarget
	if usesOtherName(p, "mount-rm", mounts, added, target, func(m *modelv1.Mount) []string { return []string{m.GetSource(), m.GetTarget()} }) {
		return mounts
	}
	return replace(remove(p, "mount-rm", mounts, target), added, target)
}

func (p *parser) changePairs(name string, m map[string]string) map[string]string {
	if !p.any(name+"-add", name+"-rm") {
		return m
	}
	kept := map[string]string{}
	for _, k := range remove(p, name+"-rm", slices.Collect(maps.Keys(m)), identity) {
		kept[k] = m[k]
	}
	return p.pairs(name+"-add", kept)
}

// changeCapabilities adds and drops capabilities as Docker does: to add a dropped one only ends the drop,
// and the reverse, so that an update can restore the default. --cap-add wins over --cap-drop.
func (p *parser) changeCapabilities(c *modelv1.ContainerSpec) {
	if !p.any("cap-add", "cap-drop") {
		return
	}
	for _, stored := range [][]string{c.CapAdd, c.CapDrop} {
		for i, name := range stored {
			stored[i] = containerspec.CapabilityName(name) // services of 5b875d3 can have CAP_ALL
		}
	}
	add, resetAdded := p.capabilities("cap-add")
	drop, resetDropped := p.capabilities("cap-drop")
	if resetAdded {
		c.CapAdd = nil
	}
	if resetDropped {
		c.CapDrop = nil
	}
	drop = without(drop, add, identity)
	added, dropped := c.CapAdd, c.CapDrop
	c.CapAdd = union(without(added, drop, identity), without(add, dropped, identity))
	c.CapDrop = union(without(dropped, add, identity), without(drop, added, identity))
}

func (p *parser) changePlacement(tpl *modelv1.TaskTemplate) {
	if !p.any("constraint-add", "constraint-rm", "placement-pref-add", "placement-pref-rm") {
		return
	}
	tpl.Placement = cmp.Or(tpl.Placement, &modelv1.Placement{})
	pl := tpl.Placement
	pl.Constraints = union(remove(p, "constraint-rm", pl.Constraints, withoutSpaces),
		p.f.StringSlice("constraint-add"))
	pl.Spread = union(without(pl.Spread, p.preferences("placement-pref-rm"), identity), p.preferences("placement-pref-add"))
}

// withoutHosts removes the entry of a name and an address, or all entries of a name.
func (p *parser) withoutHosts(hosts []string) []string {
	return slices.DeleteFunc(slices.Clone(hosts), func(line string) bool {
		address, name, _ := strings.Cut(line, " ")
		return slices.ContainsFunc(p.f.StringSlice("host-rm"), func(text string) bool {
			n, a := splitHost(text)
			return n == name && (a == "" || a == address)
		})
	})
}

func identity(s string) string { return s }

// withoutSpaces removes the spaces of a constraint, so that "a == b" and "a==b" are equal.
func withoutSpaces(s string) string { return strings.ReplaceAll(s, " ", "") }

// remove returns list without the elements that the flag name lists. It warns of those that list does not have,
// such as typing errors.
func remove[T any](p *parser, name string, list []T, key func(T) string) []T {
	var keys []string
	for _, text := range p.f.StringSlice(name) {
		if name == "constraint-rm" {
			text = withoutSpaces(text)
		}
		if !slices.ContainsFunc(list, func(t T) bool { return key(t) == text }) && p.host.Warn != nil {
			p.host.Warn("--" + name + " " + text + ": the service has none, so nothing was removed")
		}
		keys = append(keys, text)
	}
	return without(list, keys, key)
}

// usesOtherName refuses each value of the flag name that is not the key of an element of list, but is another name of an element
// that would stay, such as the source of a mount. It reports whether there is such a value. An element in added may stay,
// so that a command that replaces an element can be repeated.
func usesOtherName[T any](p *parser, name string, list, added []T, key func(T) string, otherNames func(T) []string) (refused bool) {
	has := func(list []T, text string) bool {
		return slices.ContainsFunc(list, func(t T) bool { return key(t) == text })
	}
	values := p.f.StringSlice(name)
	for _, text := range values {
		meant := slices.IndexFunc(list, func(t T) bool {
			stays := !slices.Contains(values, key(t)) && !has(added, key(t))
			return stays && slices.ContainsFunc(otherNames(t), func(other string) bool { return other != "" && path.Clean(other) == path.Clean(text) })
		})
		if meant >= 0 && !has(list, text) {
			want := key(list[meant])
			p.refuse(name, text, iostreams.WithHint(fmt.Errorf("the flag does not take this name, so the service would keep %s", quote(want)),
				fmt.Sprintf("to remove it, use --%s %s", name, shell.Quote(want))))
			refused = true
		}
	}
	return refused
}

// without returns list without the elements that have one of the keys.
func without[T any](list []T, keys []string, key func(T) string) []T {
	if len(keys) == 0 {
		return list
	}
	return slices.DeleteFunc(slices.Clone(list), func(t T) bool { return slices.Contains(keys, key(t)) })
}

// union returns list with the elements of more that it does not contain.
func union(list, more []string) []string {
	out := slices.Clone(list)
	for _, s := range more {
		if !slices.Contains(out, s) {
			out = append(out, s)
		}
	}
	return out
}

// replace returns list with the elements of more. An element with the same key is
// replaced.
func replace[T any](list, more []T, key func(T) string) []T {
	out := slices.Clone(list)
	for _, m := range more {
		if i := slices.IndexFunc(out, func(t T) bool { return key(t) == key(m) }); i >= 0 {
			out[i] = m
		} else {
			out = append(out, m)
		}
	}
	return out
}
