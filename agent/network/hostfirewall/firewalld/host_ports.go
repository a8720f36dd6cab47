package firewalld

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
)

// A zone also decides which ports of the host a link reaches. A link without a zone gets those of the default zone, and operators
// rely on that: a container that scrapes port 9100 of all nodes must also reach its own node. firewalld cannot refer from one zone
// to another, so this file repeats the default zone as rich rules for the link's sources.

// These rules have priorities in this range, so they follow the operator's own rules in the zone. If the default zone has more
// different priorities than fit in, its last rules share one.
const firstPriority, lastPriority = 32000, 32699

var acceptICMP = map[string]string{"ipv4": `protocol value="icmp" accept`, "ipv6": `protocol value="ipv6-icmp" accept`}

// IsOwn reports whether the rule has the marks of one that this package has added for some link: its priority, and a source with
// a length.
func (r RichRule) IsOwn() bool {
	return r.Priority >= firstPriority && r.Priority <= lastPriority && r.hasLength
}

// ownRules returns the rich rules that this package has added to a zone for the link.
func (l Link) ownRules(z Zone) (own []string) {
	for _, text := range z.RichRules {
		if r := ParseRichRule(text); r.IsOwn() && slices.Contains(l.Sources, r.Source) {
			own = append(own, text)
		}
	}
	slices.Sort(own) // firewalld lists them in any order
	return own
}

// hostRules returns the rich rules that the link needs in a zone, in the form in which firewalld lists them. Those that refuse
// come first.
func (l Link) hostRules(c *Config, zone string) []string {
	var refusals, accepts []string
	model := c.Zones[c.DefaultZone]
	for _, source := range l.Sources {
		add := func(priority int, rest string) {
			rule, to := fmt.Sprintf(`rule priority="%d" family="%s" source address="%s" %s`, priority, FamilyOf(source), source, rest), &accepts
			if ParseRichRule(rule).Refuses() {
				to = &refusals
			}
			if !slices.Contains(*to, rule) {
				*to = append(*to, rule)
			}
		}
		steps := c.stepsFor(model, source)
		for i, order := range slices.Sorted(maps.Keys(steps)) {
			for _, rest := range steps[order] {
				add(min(firstPriority+i, lastPriority-2), rest)
			}
		}
		switch { // the target of OwnZone is "default"
		case model.Target == targetAccept && zone == OwnZone:
			add(lastPriority, "accept")
		case model.Target != targetAccept && zone == trustedZone:
			if model.acceptsICMP() {
				add(lastPriority-1, acceptICMP[FamilyOf(source)])
			}
			add(lastPriority, "reject")
		}
	}
	return append(refusals, accepts...)
}

// stepsFor returns the rules of a zone that accept or refuse packets from a source, each as [RichRule.Rest]. firewalld applies them
// in the order of the keys: by their priority, and with the same priority, those that refuse come first.
func (c *Config) stepsFor(z Zone, source netip.Prefix) map[int][]string {
	steps := map[int][]string{}
	for _, element := range z.openElements() {
		steps[1] = append(steps[1], element+" accept")
	}
	for _, text := range slices.Sorted(slices.Values(z.RichRules)) {
		r := ParseRichRule(text)
		if r.Action == "" || r.IsOwn() || !c.applies(r, source) || !r.canGetFamily() {
			continue
		}
		order := 2 * r.Priority
		if !r.Refuses() {
			order++
		}
		steps[order] = append(steps[order], r.Rest)
	}
	return steps
}

// openElements returns what a zone opens to all sources, in the words of rich rules.
func (z Zone) openElements() (elements []string) {
	for _, name := range z.Services {
		elements = append(elements, fmt.Sprintf(`service name="%s"`, name))
	}
	for _, p := range z.Ports {
		elements = append(elements, fmt.Sprintf(`port port="%s" protocol="%s"`, p.Range, p.Protocol))
	}
	for _, p := range z.SourcePorts {
		elements = append(elements, fmt.Sprintf(`source-port port="%s" protocol="%s"`, p.Range, p.Protocol))
	}
	for _, name := range z.Protocols {
		elements = append(elements, fmt.Sprintf(`protocol value="%s"`, name))
	}
	return elements
}

// RefusesRest reports whether the operator has given a zone or a policy a target that refuses the packets which no rule accepts.
func (z Zone) RefusesRest() bool {
	return slices.Contains([]string{"DROP", "REJECT", "%%REJECT%%"}, z.Target)
}

// acceptsICMP reports whether a zone accepts all types of ICMP without a rule.
func (z Zone) acceptsICMP() bool {
	return z.Target == targetDefault && len(z.ICMPBlocks) == 0 && !z.InvertsICMPBlocks
}

// FamilyOf returns the name that firewalld has for the IP family of a prefix.
func FamilyOf(p netip.Prefix) string {
	if p.Addr().Is4() {
		return "ipv4"
	}
	return "ipv6"
}
