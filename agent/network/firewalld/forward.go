package firewalld

import (
	"errors"
	"fmt"
	"slices"

	"github.com/vishvananda/netlink"

	"github.com/skep-project/skep/agent/network/netns"
)

// This file finds out whether a zone that the operator has chosen has a way out of the host.

// MayForward reports whether anything can let the packets of a link pass from a zone along a default route. On a host without a
// default route, a way to any other link counts. It does not evaluate the rules that refuse packets.
func (c *Config) MayForward(l Link, zone string) bool {
	if z := c.Zones[zone]; z.Target == targetAccept || z.Forward && c.hasWayOut(z) {
		return true
	}
	for _, p := range c.Policies {
		fromZone := slices.Contains(p.Ingress, zone) || slices.Contains(p.Ingress, anyZone)
		if fromZone && slices.ContainsFunc(p.Egress, c.leadsOutside) && p.mayAccept(l) {
			return true
		}
	}
	return false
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
func (p Policy) mayAccept(l Link) bool {
	return p.Target == targetAccept || len(p.openElements()) > 0 || slices.ContainsFunc(p.RichRules, func(text string) bool {
		r := ParseRichRule(text)
		hasUnknownSource := r.HasSource && !r.Source.IsValid()
		return r.Accepts() && (hasUnknownSource || slices.ContainsFunc(l.Sources, r.appliesTo))
	})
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
