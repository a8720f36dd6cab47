package firewalld

import (
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/godbus/dbus/v5"
)

// This file changes the permanent configuration, which firewalld loads at each start and reload. packaging/deb/prerm removes the
// same things.

// descriptionPrefix begins the description of the zone and the policy that this package has created. Link.Owner follows.
const descriptionPrefix = "Created by Skep for the containers of the daemon at "

// policyPriority lets each policy of the operator precede OwnPolicy, unless it has an even higher number.
const policyPriority int32 = 32000

// ConfigDir is where firewalld keeps its permanent configuration.
const ConfigDir = "/etc/firewalld"

func (z Zone) isOwn() bool { return strings.HasPrefix(z.Description, descriptionPrefix) }

// createPermanent creates what is missing of the zone and the policy, unless the operator has chosen a zone for the link or uses the
// name OwnZone. The zone gets the link last, so a reload between the steps does not load a zone without a way out.
func (l Link) createPermanent(ctx context.Context, b *bus) error {
	var bound string
	var zones, policies []string
	if err := errors.Join(b.call(ctx, configPath, "config.getZoneOfInterface", &bound, l.Name),
		b.call(ctx, configPath, "config.getZoneNames", &zones), b.call(ctx, configPath, "config.getPolicyNames", &policies)); err != nil {
		return err
	}
	if bound != "" && bound != OwnZone {
		return nil
	}
	description := dbus.MakeVariant(descriptionPrefix + l.Owner)
	if !slices.Contains(zones, OwnZone) {
		if err := b.call(ctx, configPath, "config.addZone2", nil, OwnZone, settings{"description": description}); err != nil {
			return err
		}
	}
	object, zone, err := b.readPermanentZone(ctx, OwnZone)
	if err != nil || !zone.isOwn() {
		return err
	}
	if !slices.Contains(policies, OwnPolicy) {
		if err := b.call(ctx, configPath, "config.addPolicy", nil, OwnPolicy, settings{
			"description": description, "target": dbus.MakeVariant(targetAccept), "priority": dbus.MakeVariant(policyPriority),
			"ingress_zones": dbus.MakeVariant([]string{OwnZone}), "egress_zones": dbus.MakeVariant([]string{anyZone}),
		}); err != nil {
			return err
		}
	}
	if bound == OwnZone {
		return nil
	}
	return b.call(ctx, object, "config.zone."+addInterface, nil, l.Name)
}

func (b *bus) readPermanentZone(ctx context.Context, name string) (object dbus.ObjectPath, z Zone, err error) {
	if err := b.call(ctx, configPath, "config.getZoneByName", &object, name); err != nil {
		return "", z, err
	}
	z, err = b.readZone(ctx, object, "config.zone.getSettings2")
	return object, z, err
}

// removeSaved deletes what "firewall-cmd --runtime-to-permanent" has saved of the link in trustedZone.
func (l Link) removeSaved(ctx context.Context, b *bus) error {
	object, zone, err := b.readPermanentZone(ctx, trustedZone)
	if err != nil {
		return err
	}
	for _, x := range l.removalFrom(trustedZone, zone) {
		if err := b.call(ctx, object, "config.zone."+x.method, nil, x.value); err != nil {
			return err
		}
	}
	return nil
}

// A configFile is the file of a zone or a policy.
type configFile struct {
	Description string      `xml:"description"`
	Ingress     []namedZone `xml:"ingress-zone"`
	Egress      []namedZone `xml:"egress-zone"`
}

type namedZone struct {
	Name string `xml:"name,attr"`
}

// RemoveFiles deletes the permanent zone and policy of the link's owner from dir, which is normally [ConfigDir]. It works whether or
// not firewalld runs, because firewalld watches its files. The zone stays while a policy of the operator names it: firewalld would
// refuse to load its whole configuration.
func (l Link) RemoveFiles(dir string) error {
	if err := l.removeFiles(dir); err != nil {
		return fmt.Errorf("remove the zone %s of firewalld: %w", OwnZone, err)
	}
	return nil
}

func (l Link) removeFiles(dir string) error {
	if err := l.removeOwnFile(filepath.Join(dir, "policies", OwnPolicy+".xml")); err != nil {
		return err
	}
	policies, err := filepath.Glob(filepath.Join(dir, "policies", "*.xml"))
	if err != nil {
		return err
	}
	for _, path := range policies {
		p, err := readConfigFile(path)
		if err != nil || slices.Contains(slices.Concat(p.Ingress, p.Egress), namedZone{OwnZone}) {
			return nil // a policy that cannot be read may name the zone
		}
	}
	return l.removeOwnFile(filepath.Join(dir, "zones", OwnZone+".xml"))
}

// removeOwnFile deletes a file if it belongs to the link's owner, and the copy that firewalld has made before the last change.
func (l Link) removeOwnFile(path string) error {
	if f, err := readConfigFile(path); err != nil || f.Description != descriptionPrefix+l.Owner {
		return nil // this package writes only files that it can read
	}
	if err := os.Remove(path + ".old"); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.Remove(path)
}

func readConfigFile(path string) (f configFile, err error) {
	data, err := os.ReadFile(path)
	if err == nil {
		err = xml.Unmarshal(data, &f)
	}
	return f, err
}
