package firewalld

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"strings"

	"github.com/godbus/dbus/v5"
)

// This file finds out which addresses the sources of zones and rules select.

// setPrefix begins a source of a zone that is an ipset. The name follows.
const setPrefix = "ipset:"

// readSets fills c.Sets.
func (b *bus) readSets(ctx context.Context, c *Config) error {
	c.Sets = map[string][]string{}
	for _, name := range c.usedSets() {
		var entries []string
		err := b.call(ctx, runtimePath, "ipset.getEntries", &entries, name)
		if _, isRefused := errors.AsType[dbus.Error](err); err != nil && !isRefused { // a set that firewalld has not loaded selects nothing
			return err
		}
		c.Sets[name] = entries
	}
	return nil
}

// usedSets returns the names of the ipsets that are a source in a zone or a policy.
func (c *Config) usedSets() (names []string) {
	add := func(z Zone) {
		for _, source := range z.Sources {
			if name, isSet := strings.CutPrefix(source, setPrefix); isSet {
				names = append(names, name)
			}
		}
		for _, rule := range z.RichRules {
			if name := ParseRichRule(rule).set; name != "" {
				names = append(names, name)
			}
		}
	}
	for _, z := range c.Zones {
		add(z)
	}
	for _, p := range c.Policies {
		add(p.Zone)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// sourceContains reports whether a source of a zone contains some addresses.
func (c *Config) sourceContains(source string, addresses netip.Prefix) bool {
	if name, isSet := strings.CutPrefix(source, setPrefix); isSet {
		return c.setContains(name, addresses)
	}
	return entryContains(source, addresses)
}

func (c *Config) setContains(name string, addresses netip.Prefix) bool {
	return slices.ContainsFunc(c.Sets[name], func(entry string) bool { return entryContains(entry, addresses) })
}

// entryContains reports whether an address, a prefix or a range FIRST-LAST contains some addresses. It is false for an entry with a
// further field, such as a port, which selects only some of their packets.
func entryContains(entry string, addresses netip.Prefix) bool {
	from, to, isRange := strings.Cut(entry, "-")
	if !isRange {
		p, isAddress := ParseSource(entry)
		return isAddress && contains(p, addresses)
	}
	first, firstErr := netip.ParseAddr(from)
	last, lastErr := netip.ParseAddr(to)
	if firstErr != nil || lastErr != nil {
		return false
	}
	return first.Compare(addresses.Addr()) <= 0 && addresses.Addr().Compare(last) <= 0
}

// applies reports whether a rule selects the packets from a source.
func (c *Config) applies(r RichRule, source netip.Prefix) bool {
	if r.Family != "" && r.Family != FamilyOf(source) {
		return false
	}
	isWithin := contains(r.Source, source) || c.setContains(r.set, source)
	return !r.HasSource || isWithin != r.NotSource
}

func contains(outer, inner netip.Prefix) bool {
	return outer.Bits() <= inner.Bits() && outer.Contains(inner.Addr())
}

// ParseSource reads an address with or without a length. ok is false for other sources, such as an ipset.
func ParseSource(text string) (p netip.Prefix, ok bool) {
	if a, err := netip.ParseAddr(text); err == nil {
		return netip.PrefixFrom(a, a.BitLen()), true
	}
	p, err := netip.ParsePrefix(text)
	return p.Masked(), err == nil
}
