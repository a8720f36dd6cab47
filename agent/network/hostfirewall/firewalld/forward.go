package firewalld

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"

	"github.com/skep-project/skep/agent/network/netns"
)

// This file finds out whether the zone of a link has a way out of the host.

// MayForward reports whether anything can let the packets of a link pass from a zone along a default route. On a host without a
// default route, a way to any other link counts. It does not evaluate the rules that refuse packets.
func (c *Config) MayForward(l Link, zone string) bool {
	if z := c.Zones[zone]; z.Target == targetAccept || z.Forward && c.hasWayOut(z) {
		return true
	}
	for _, p := range c.Policies {
		if c.leadsOutsideFrom(l, zone, p) && c.mayAccept(p, l) {
			return true
		}
	}
	return false
}

// BlockingPolicy returns the policy that refuses all packets from the first source of a link to the outside, before anything can accept
// one of them. It returns "" if there is none.
func (c *Config) BlockingPolicy(l Link) string {
	zone := c.ZoneFor(l)
	forwardsItself := c.Zones[zone].Forward && c.hasWayOut(c.Zones[zone])
	byPriority := func(a, b string) int {
		return cmp.Or(cmp.Compare(c.Policies[a].Priority, c.Policies[b].Priority), cmp.Compare(a, b))
	}
	for _, name := range slices.SortedFunc(maps.Keys(c.Policies), byPriority) {
		p := c.Policies[name]
		if forwardsItself && p.Priority > 0 { // the rules of the zone have the priority 0, but its target comes last
			break
		}
		if !c.leadsOutsideFrom(l, zone, p) {
			continue
		}
		switch c.firstVerdict(p, l.Sources[0]) {
		case acceptsSome:
			return ""
		case refusesAll:
			if c.coversOutside(p) {
				return name
			}
		case noVerdict:
		}
	}
	return ""
}

// A verdict is what a policy does with the packets from a source, apart from refusing some of them.
type verdict int

const (
	noVerdict verdict = iota
	acceptsSome
	refusesAll
)

func (c *Config) firstVerdict(p Policy, source netip.Prefix) verdict {
	steps := c.stepsFor(p.Zone, source)
	for _, order := range slices.Sorted(maps.Keys(steps)) {
		for _, rest := range steps[order] {
			switch r := ParseRichRule("rule " + rest); {
			case r.Accepts():
				return acceptsSome
			case r.refusesAll():
				return refusesAll
			}
		}
	}
	switch {
	case p.Target == targetAccept:
		return acceptsSome
	case p.RefusesRest():
		return refusesAll
	}
	return noVerdict
}

// leadsOutsideFrom reports whether a policy selects the packets from a link in a zone along at least one default route.
func (c *Config) leadsOutsideFrom(l Link, zone string, p Policy) bool {
	fromZone := slices.Contains(p.Ingress, zone) || slices.Contains(p.Ingress, anyZone)
	fromLink := c.IsBeforeVersion2 && slices.Contains(p.Ingress, c.ZoneOf(l.Name))
	return (fromZone || fromLink) && slices.ContainsFunc(p.Egress, c.leadsOutside)
}

// coversOutside reports whether a policy selects the packets along all default routes.
func (c *Config) coversOutside(p Policy) bool {
	hasAll := func(zone string) bool { return zone == anyZone || c.Zones[zone].hasAllAddresses() }
	isMissing := func(link string) bool { return !slices.Contains(p.Egress, c.ZoneOf(link)) }
	return slices.ContainsFunc(p.Egress, hasAll) || len(c.Uplinks) > 0 && !slices.ContainsFunc(c.Uplinks, isMissing)
}

// hasWayOut reports whether forwarding within a zone reaches the outside. That covers only the links and sources that the zone
// lists, also in the default zone.
func (c *Config) hasWayOut(z Zone) bool {
	hasNeighbours := len(z.Interfaces)+len(z.Sources) > 1
	return z.hasAllAddresses() || slices.ContainsFunc(c.Uplinks, z.hasLink) || len(c.Uplinks) == 0 && hasNeighbours
}

// leadsOutside reports whether an egress zone of a policy selects the packets that follow a default route.
func (c *Config) leadsOutside(zone string) bool {
	if zone == anyZone || len(c.Uplinks) == 0 {
		return zone != hostZone
	}
	return c.Zones[zone].hasAllAddresses() || slices.ContainsFunc(c.Uplinks, func(link string) bool { return c.ZoneOf(link) == zone })
}

func (z Zone) hasLink(link string) bool {
	return slices.ContainsFunc(z.Interfaces, func(pattern string) bool { return matchesLink(pattern, link) })
}

func (z Zone) hasAllAddresses() bool {
	return slices.ContainsFunc(z.Sources, func(source string) bool {
		p, isAddress := ParseSource(source)
		return isAddress && p.Bits() == 0
	})
}

// mayAccept reports whether a policy can accept some packets of a link.
func (c *Config) mayAccept(p Policy, l Link) bool {
	return slices.ContainsFunc(l.Sources, func(source netip.Prefix) bool { return c.firstVerdict(p, source) == acceptsSome })
}

// readUplinks returns the links of the default routes in the main table.
func readUplinks() (names []string, err error) {
	links, linksErr := netns.List(netlink.LinkList)
	routes, routesErr := netns.List(func() ([]netlink.Route, error) { return netlink.RouteList(nil, netlink.FAMILY_ALL) })
	if err := errors.Join(linksErr, routesErr); err != nil {
		return nil, fmt.Errorf("list the default routes of the host: %w", err)
	}
	isUplink := map[int]bool{}
	for _, r := range routes {
		if r.Dst != nil {
			if bits, _ := r.Dst.Mask.Size(); bits > 0 {
				continue
			}
		}
		isUplink[r.LinkIndex] = true
		for _, hop := range r.MultiPath {
			isUplink[hop.LinkIndex] = true
		}
	}
	for _, link := range links {
		if at := link.Attrs(); isUplink[at.Index] && at.Name != "lo" { // an unreachable route of IPv6 has the link lo
			names = append(names, at.Name)
		}
	}
	return names, nil
}
