package firewalld

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/godbus/dbus/v5"

	"github.com/skep-project/skep/agent/network/hostfirewall/foreign"
)

// The targets of zones and policies that this package tells apart, and the symbolic zones of policies.
const (
	targetAccept  = "ACCEPT"
	targetDefault = "default"
	anyZone       = "ANY"
	hostZone      = "HOST"
)

// A Config is the runtime configuration of firewalld, as far as it concerns containers.
type Config struct {
	DefaultZone string
	// Zones contains the zones that have a link or a source, the default zone, and those that [Keeper.Pass] can use.
	Zones map[string]Zone
	// Policies contains the active policies, and OwnPolicy if it exists.
	Policies map[string]Policy
	// Sets contains the entries of the ipsets that are a source in these zones and policies. firewalld does not know the entries of
	// an ipset with a timeout.
	Sets  map[string][]string
	Rules foreign.Firewalld
	// RestoresLinks is true with FlushAllOnReload=no. A reload then keeps the runtime links of a zone, but not the rich rules.
	RestoresLinks bool
	// IsBeforeVersion2 is true if a policy selects the links of its ingress zones, also where another zone has the source of a packet.
	IsBeforeVersion2 bool
	// Uplinks contains the links of the host's default routes.
	Uplinks []string
}

// A Zone has the rules for the packets from some links and sources to the host. Its target also decides about forwarded packets.
type Zone struct {
	Description, Target             string
	Interfaces, Sources             []string
	Services, Protocols, ICMPBlocks []string
	Ports, SourcePorts              []Port
	RichRules                       []string
	Forward, InvertsICMPBlocks      bool
	// IngressPriority orders the zones that select a packet. The lowest comes first. Versions before 2 have only 0.
	IngressPriority int32
}

// A Port is a port or a range of ports, such as "8000-8080".
type Port struct{ Range, Protocol string }

// A Policy has the rules for the packets from some zones to others.
type Policy struct {
	Ingress, Egress []string
	// Priority orders the policies. The lowest comes first.
	Priority int32
	// Zone has the target and the rules of the policy.
	Zone
}

func (b *bus) readConfig(ctx context.Context) (*Config, error) {
	c := &Config{Zones: map[string]Zone{}, Policies: map[string]Policy{}, Rules: b.rules}
	var zones, policies []string
	var activeZones, activePolicies map[string]map[string][]string
	for method, result := range map[string]any{
		"getDefaultZone": &c.DefaultZone, "zone.getZones": &zones, "zone.getActiveZones": &activeZones,
		"policy.getPolicies": &policies, "policy.getActivePolicies": &activePolicies,
	} {
		if err := b.call(ctx, runtimePath, method, result); err != nil {
			return nil, err
		}
	}
	for _, name := range zones {
		if _, isActive := activeZones[name]; isActive || slices.Contains([]string{c.DefaultZone, OwnZone, trustedZone}, name) {
			z, err := b.readZone(ctx, runtimePath, "zone.getZoneSettings2", name)
			if err != nil {
				return nil, err
			}
			c.Zones[name] = z
		}
	}
	for _, name := range policies {
		if _, isActive := activePolicies[name]; isActive || name == OwnPolicy {
			var p Policy
			fields := map[string]any{
				"ingress_zones": &p.Ingress, "egress_zones": &p.Egress, "priority": &p.Priority, "target": &p.Target, "rich_rules": &p.RichRules,
				"services": &p.Services, "protocols": &p.Protocols, "ports": &p.Ports, "source_ports": &p.SourcePorts,
			}
			if err := b.readSettings(ctx, runtimePath, "policy.getPolicySettings", fields, name); err != nil {
				return nil, err
			}
			c.Policies[name] = p
		}
	}
	if err := b.readSets(ctx, c); err != nil {
		return nil, err
	}
	var version string
	if err := b.callAny(ctx, runtimePath, getProperty, &version, busName, "version"); err != nil {
		return nil, err
	}
	c.IsBeforeVersion2 = strings.HasPrefix(version, "0.") || strings.HasPrefix(version, "1.")
	flushes, err := b.readOption(ctx, "FlushAllOnReload")
	if err != nil {
		return nil, err
	}
	c.RestoresLinks = slices.Contains([]string{"no", "false"}, strings.ToLower(flushes))
	if c.Uplinks, err = readUplinks(); err != nil {
		return nil, err
	}
	return c, nil
}

// readZone calls a method that returns the runtime or the permanent settings of a zone.
func (b *bus) readZone(ctx context.Context, object dbus.ObjectPath, method string, arguments ...any) (z Zone, err error) {
	err = b.readSettings(ctx, object, method, map[string]any{
		"description": &z.Description, "target": &z.Target, "interfaces": &z.Interfaces, "sources": &z.Sources, "forward": &z.Forward,
		"services": &z.Services, "protocols": &z.Protocols, "ports": &z.Ports, "source_ports": &z.SourcePorts, "rules_str": &z.RichRules,
		"icmp_blocks": &z.ICMPBlocks, "icmp_block_inversion": &z.InvertsICMPBlocks, "ingress_priority": &z.IngressPriority,
	}, arguments...)
	return z, err
}

// ChosenZone returns the zone that the operator has chosen for a link, by its addresses or by its name. It returns "" if there
// is none.
func (c *Config) ChosenZone(l Link) string {
	byName := c.chosenByName(l)
	for _, name := range c.zonesInOrder() {
		if c.Zones[name].IngressPriority > c.Zones[cmp.Or(byName, OwnZone)].IngressPriority { // within one priority, the sources come first
			break
		}
		for _, source := range c.Zones[name].Sources {
			if slices.ContainsFunc(l.Sources, func(own netip.Prefix) bool { return c.sourceContains(source, own) }) {
				return name
			}
		}
	}
	return byName
}

// zonesInOrder returns the names of the zones in the order in which firewalld tries them.
func (c *Config) zonesInOrder() []string {
	return slices.SortedFunc(maps.Keys(c.Zones), func(a, b string) int {
		return cmp.Or(cmp.Compare(c.Zones[a].IngressPriority, c.Zones[b].IngressPriority), cmp.Compare(a, b))
	})
}

// chosenByName returns the zone into which the operator has put a link, or "".
func (c *Config) chosenByName(l Link) string {
	for _, name := range c.zonesInOrder() {
		for _, pattern := range c.Zones[name].Interfaces {
			isOwn := pattern == l.bindingIn(name) && l.mayUse(c, name)
			if !isOwn && matchesLink(pattern, l.Name) {
				return name
			}
		}
	}
	return ""
}

// ZoneOf returns the zone of a link of the host.
func (c *Config) ZoneOf(link string) string {
	for _, name := range c.zonesInOrder() {
		if c.Zones[name].hasLink(link) {
			return name
		}
	}
	return c.DefaultZone
}

// matchesLink reports whether an interface of a zone selects a link. A plus sign at its end stands for any text.
func matchesLink(pattern, link string) bool {
	prefix, isWildcard := strings.CutSuffix(pattern, "+")
	return pattern == link || isWildcard && strings.HasPrefix(link, prefix)
}
