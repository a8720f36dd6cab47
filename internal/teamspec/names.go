package teamspec

import (
	"bytes"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// MayPublish reports whether a team may have a name in a network that it does not own. A name with a dot could hide one
// of the internet.
func MayPublish(team *modelv1.TeamSpec, name string) bool {
	return Owns(team, name) && !strings.Contains(name, ".")
}

// Withhold returns the names in the templates of a service that its team may not publish, or nil if there are none.
func Withhold(team *modelv1.TeamSpec, service string, templates []*modelv1.TaskTemplate, networkName func(id []byte) string) *modelv1.WithheldNames {
	w := &modelv1.WithheldNames{}
	harmless := strings.NewReplacer("{{.Service.Name}}", service, "{{.Task.Slot}}", "?", "{{.Task.ID}}", "?") // other placeholders can give a dot
	add := func(list *[]string, name string) {
		if plain := harmless.Replace(name); name != "" && (!MayPublish(team, plain) || strings.Contains(plain, "{{")) {
			*list = append(*list, strings.ToLower(name))
		}
	}
	for _, t := range templates {
		add(&w.Hostnames, t.GetContainer().GetHostname())
		for _, m := range t.GetNetworks() {
			for _, alias := range m.GetAliases() {
				add(&w.Aliases, alias)
			}
			if Owns(team, networkName(m.GetNetwork())) && WithholdsIn(w, m) {
				w.OwnNetworks = append(w.OwnNetworks, m.GetNetwork())
			}
		}
	}
	return compactNames(w)
}

func compactNames(w *modelv1.WithheldNames) *modelv1.WithheldNames {
	if len(w.GetAliases())+len(w.GetHostnames()) == 0 {
		return nil
	}
	slices.Sort(w.Aliases)
	slices.Sort(w.Hostnames)
	w.Aliases, w.Hostnames = slices.Compact(w.Aliases), slices.Compact(w.Hostnames)
	return w
}

// StillWithheld returns what remains of w when an operator of the swarm replaces the running template by next. The names and
// networks that next adds are the operator's choice, and not the former team's.
func StillWithheld(w *modelv1.WithheldNames, running, next *modelv1.TaskTemplate) *modelv1.WithheldNames {
	if w = proto.CloneOf(w); w == nil {
		return nil
	}
	w.Aliases = slices.DeleteFunc(w.Aliases, func(alias string) bool { return hasAlias(next, alias) && !hasAlias(running, alias) })
	w.Hostnames = slices.DeleteFunc(w.Hostnames, func(name string) bool { return hostnameOf(next) == name && hostnameOf(running) != name })
	if HasHostname(w, next) { // unlike an alias, it would enter a new network without being named
		return w
	}
	for _, m := range next.GetNetworks() {
		same := func(old *modelv1.NetworkMembership) bool { return bytes.Equal(old.GetNetwork(), m.GetNetwork()) }
		if !slices.ContainsFunc(running.GetNetworks(), same) && WithholdsIn(w, m) {
			w.OwnNetworks = append(w.OwnNetworks, m.GetNetwork())
		}
	}
	return compactNames(w)
}

func hostnameOf(t *modelv1.TaskTemplate) string {
	return strings.ToLower(t.GetContainer().GetHostname())
}

func hasAlias(t *modelv1.TaskTemplate, alias string) bool {
	return slices.ContainsFunc(t.GetNetworks(), func(m *modelv1.NetworkMembership) bool {
		return slices.ContainsFunc(m.GetAliases(), func(other string) bool { return strings.EqualFold(other, alias) })
	})
}

// WithholdsIn reports whether the names of w, which may be nil, must not resolve in a network.
func WithholdsIn(w *modelv1.WithheldNames, m *modelv1.NetworkMembership) bool {
	return w != nil && !slices.ContainsFunc(w.GetOwnNetworks(), func(own []byte) bool { return bytes.Equal(own, m.GetNetwork()) })
}

// WithholdsAlias reports whether w, which may be nil, has an alias.
func WithholdsAlias(w *modelv1.WithheldNames, alias string) bool {
	return slices.Contains(w.GetAliases(), strings.ToLower(alias))
}

// HasHostname reports whether w, which may be nil, has the host name of a template.
func HasHostname(w *modelv1.WithheldNames, t *modelv1.TaskTemplate) bool {
	return slices.Contains(w.GetHostnames(), hostnameOf(t))
}

// WithholdsHostname reports whether the host name of a template must not resolve in one of its networks.
func WithholdsHostname(w *modelv1.WithheldNames, t *modelv1.TaskTemplate) bool {
	return HasHostname(w, t) && slices.ContainsFunc(t.GetNetworks(), func(m *modelv1.NetworkMembership) bool { return WithholdsIn(w, m) })
}

// Unresolved returns the names of a template that w keeps out of one of its networks, sorted.
func Unresolved(w *modelv1.WithheldNames, t *modelv1.TaskTemplate) (names []string) {
	if WithholdsHostname(w, t) {
		names = append(names, shown(t.GetContainer().GetHostname()))
	}
	for _, m := range t.GetNetworks() {
		for _, alias := range m.GetAliases() {
			if WithholdsIn(w, m) && WithholdsAlias(w, alias) {
				names = append(names, alias)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// WithoutAliases returns a template without the aliases of w, which may be nil.
func WithoutAliases(w *modelv1.WithheldNames, t *modelv1.TaskTemplate) *modelv1.TaskTemplate {
	if w == nil {
		return t
	}
	t = proto.CloneOf(t)
	for _, m := range t.GetNetworks() {
		m.Aliases = slices.DeleteFunc(m.Aliases, func(alias string) bool { return WithholdsAlias(w, alias) })
	}
	return t
}
