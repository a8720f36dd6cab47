package firewalld

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
)

// This file changes the runtime configuration.

// trustedZone is the only built-in zone that accepts forwarded packets.
const trustedZone = "trusted"

// bindingIn returns the interface that stands for the link in a zone. In trustedZone, it is a pattern that matches the link's name.
// That tells it from a choice of the operator. It also lets "firewall-cmd --runtime-to-permanent" succeed, which refuses to save
// the same interface in two zones.
func (l Link) bindingIn(zone string) string {
	if zone == trustedZone {
		return l.Name + "+"
	}
	return l.Name
}

// mayUse reports whether the package may change a zone for the link. The operator can have made a zone with the name OwnZone.
func (l Link) mayUse(c *Config, zone string) bool {
	return zone == trustedZone || zone == OwnZone && l.Owner != "" && c.Zones[zone].isOwn()
}

// zoneIn returns the zone into which the link belongs, or "" if the operator has put it into one or after an error. A zone that
// has one of the link's sources takes precedence anyway, and may not cover both IP families.
func (l Link) zoneIn(c *Config) (string, error) {
	_, hasPolicy := c.Policies[OwnPolicy]
	var unfit string
	switch {
	case c.chosenByName(l) != "":
		return "", nil
	case l.mayUse(c, OwnZone) && hasPolicy:
		return OwnZone, nil
	case c.Zones[trustedZone].Target != targetAccept:
		unfit = "does not accept packets"
	case c.RestoresLinks:
		unfit = "would open all ports of the host after a reload with FlushAllOnReload=no"
	default:
		return trustedZone, nil
	}
	if l.Owner == "" {
		return "", fmt.Errorf("the zone %s %s: put %s into a zone that may forward packets", trustedZone, unfit, l.Name)
	}
	return "", fmt.Errorf(`the zone %s is not loaded yet, and the zone %s %s: run "firewall-cmd --reload"`, OwnZone, trustedZone, unfit)
}

// ZoneFor returns the zone that decides about the packets of a link after [Keeper.Pass], or "" if the link cannot get one.
func (c *Config) ZoneFor(l Link) string {
	own, _ := l.zoneIn(c)
	return cmp.Or(c.ChosenZone(l), own)
}

// NeedsReload reports whether firewalld has no zone yet into which [Keeper.Pass] can put a link.
func (c *Config) NeedsReload(l Link) bool {
	_, err := l.zoneIn(c)
	return err != nil
}

func (l Link) isIn(c *Config, zone string) bool {
	return slices.Contains(c.Zones[zone].Interfaces, l.bindingIn(zone))
}

// A change adds an interface or a rich rule to a zone, or removes it.
type change struct{ method, zone, value string }

const (
	addInterface    = "addInterface"
	removeInterface = "removeInterface"
	addRichRule     = "addRichRule"
	removeRichRule  = "removeRichRule"
)

// changesFor returns the changes that put the link into a zone, and take it out of the other one. zone can be empty. In this
// order, the link is never in a zone that lacks the rules which close the host's ports.
func (l Link) changesFor(c *Config, zone string) (changes []change) {
	if zone != "" {
		have, want := l.ownRules(c.Zones[zone]), l.hostRules(c, zone)
		for _, rule := range want {
			if !slices.Contains(have, rule) {
				changes = append(changes, change{addRichRule, zone, rule})
			}
		}
		for _, rule := range have {
			if !slices.Contains(want, rule) {
				changes = append(changes, change{removeRichRule, zone, rule})
			}
		}
		if !l.isIn(c, zone) {
			changes = append(changes, change{addInterface, zone, l.bindingIn(zone)})
		}
	}
	for _, other := range []string{OwnZone, trustedZone} {
		if other != zone && l.mayUse(c, other) {
			changes = append(changes, l.removalFrom(other, c.Zones[other])...)
		}
	}
	return changes
}

// removalFrom returns the changes that delete everything of the link in a zone.
func (l Link) removalFrom(name string, z Zone) (changes []change) {
	if slices.Contains(z.Interfaces, l.bindingIn(name)) {
		changes = append(changes, change{removeInterface, name, l.bindingIn(name)})
	}
	for _, rule := range l.ownRules(z) {
		changes = append(changes, change{removeRichRule, name, rule})
	}
	return changes
}

// moveTo makes the changes of changesFor. If firewalld refuses a rule that accepts, only that port stays closed, so moveTo continues.
func (l Link) moveTo(ctx context.Context, b *bus, c *Config, zone string) error {
	var errs []error
	for _, x := range l.changesFor(c, zone) {
		arguments := []any{x.zone, x.value}
		if x.method == addRichRule {
			arguments = append(arguments, int32(0)) // no timeout
		}
		err := b.call(ctx, runtimePath, "zone."+x.method, nil, arguments...)
		errs = append(errs, err)
		if err != nil && (x.method != addRichRule || ParseRichRule(x.value).Refuses()) {
			return errors.Join(errs...)
		}
	}
	if zone != trustedZone && len(l.removalFrom(trustedZone, c.Zones[trustedZone])) > 0 {
		errs = append(errs, l.removeSaved(ctx, b))
	}
	return errors.Join(errs...)
}
