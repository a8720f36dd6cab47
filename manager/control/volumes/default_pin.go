package volumes

import (
	"maps"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The managers decide once whether a mount without options pins its volume, and store that with the service (decision 110).

// decidePins stores the decisions for the mounts that c adds to a service. running is nil for a new service. A pin that
// does not exist yet is decided again, so a service can begin with 0 replicas and get several.
func (s *sharing) decidePins(c *sharer, running *modelv1.TaskTemplate) {
	hasPin := func(u use) bool { return s.snap.VolumeByName(u.volume) != nil }
	var open []*modelv1.Mount
	for _, m := range c.template.GetContainer().GetMounts() {
		if volumespec.IsCache(m) { // a restart of the previous revision must not pin it again
			delete(c.service.GetDefaultPins(), m.GetSource())
		}
		old := mountOf(running, m)
		isNew := !volumespec.MayPinByDefault(old) || volumespec.Writes(m) && !writesSource(running, m.GetSource())
		if volumespec.MayPinByDefault(m) && (isNew || volumespec.Pins(c.service, m) && !slices.ContainsFunc(c.usesOf(s.snap, m), hasPin)) {
			open = append(open, m)
			delete(c.service.GetDefaultPins(), m.GetSource())
		}
	}
	for _, m := range open {
		setDefaultPin(c.service, m, s.pinsByDefault(c, m))
	}
	maps.DeleteFunc(c.service.GetDefaultPins(), func(source string, _ bool) bool { return !s.mayMountAgain(c, source) })
}

func writesSource(t *modelv1.TaskTemplate, source string) bool {
	return slices.ContainsFunc(t.GetContainer().GetMounts(), func(m *modelv1.Mount) bool { return m.GetSource() == source && volumespec.Writes(m) })
}

func setDefaultPin(svc *modelv1.Service, m *modelv1.Mount, pins bool) {
	if svc.DefaultPins == nil {
		svc.DefaultPins = make(map[string]bool)
	}
	svc.DefaultPins[m.GetSource()] = pins
}

// mayMountAgain reports whether c, or a revision to which it can roll back, has a volume with the source.
func (s *sharing) mayMountAgain(c *sharer, source string) bool {
	m := &modelv1.Mount{Source: source}
	for r := range s.snap.Revisions(c.id()) {
		if mountOf(r.GetTemplate(), m) != nil {
			return true
		}
	}
	return mountOf(c.template, m) != nil
}

// pinsByDefault reports whether the mount m of c should pin each of its volumes.
func (s *sharing) pinsByDefault(c *sharer, m *modelv1.Mount) bool {
	uses := c.usesOf(s.snap, m)
	return len(uses) > 0 && !slices.ContainsFunc(uses, func(u use) bool { return !s.deservesPin(u.volume) })
}

// deservesPin reports whether a volume should be pinned by default. If several services mount it, all that its pin would
// bind to one node must fit there.
func (s *sharing) deservesPin(volume string) bool {
	return s.suitsPin(volume) && (len(s.sharers(volume)) == 1 || s.canShareNode(s.sharers(s.group(volume)...)))
}

// suitsPin reports whether a volume holds data, and one replica of each of its services can use it on one node.
func (s *sharing) suitsPin(volume string) bool {
	uses := s.of(volume)
	for _, u := range uses {
		pins, decided := u.service.GetDefaultPins()[u.mount.GetSource()]
		hasCopies := decided && !pins && volumespec.MayPinByDefault(u.mount) && volumespec.Writes(u.mount) // it can be scaled up again
		if !u.isSingle() || hasCopies || len(volumespec.DriverOptions(u.mount)) > 0 {
			return false
		}
	}
	if s.snap.VolumeByName(volume) == nil && (s.hasDriverOptions(volume) || len(s.nodesUsing(volume)) > 1) {
		return false
	}
	return slices.ContainsFunc(uses, func(u use) bool { return volumespec.HoldsData(u.mount) }) && s.canShareNode(s.sharers(volume))
}

// hasDriverOptions reports whether a node has the volume with options, as "ctl volume create" makes one for mounts without them.
func (s *sharing) hasDriverOptions(volume string) bool {
	for n := range s.snap.Nodes() {
		if n.GetDescription().GetUnpinnedVolumes()[volume] != "" {
			return true
		}
	}
	return false
}

// nodesUsing returns the nodes on which services use a volume without a pin, or have its data.
func (s *sharing) nodesUsing(volume string) (nodes []id.ID) {
	for _, u := range s.of(volume) {
		if node := reconcile.NodeUsing(s.snap, u.id(), u.slot, volume); !node.IsZero() && !slices.Contains(nodes, node) {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// group returns a volume and the others that must be on its node, because a replica mounts both.
func (s *sharing) group(volume string) []string {
	names := []string{volume}
	for i := 0; i < len(names); i++ {
		for _, u := range s.of(names[i]) {
			for _, m := range u.template.GetContainer().GetMounts() {
				name, err := placeholder.VolumeName(m, u.service, u.slot)
				if err == nil && volumespec.IsNamedVolume(m) && !slices.Contains(names, name) && (s.isPinned(name) || s.suitsPin(name)) {
					names = append(names, name)
				}
			}
		}
	}
	return names
}

// isPinned reports whether a volume has a pin, or gets one with the first task of a service.
func (s *sharing) isPinned(volume string) bool {
	return s.snap.VolumeByName(volume) != nil || slices.ContainsFunc(s.of(volume), func(u use) bool { return volumespec.Pins(u.service, u.mount) })
}

func (s *sharing) canShareNode(sharers []*sharer) bool {
	return len(sharers) < 2 || reconcile.CanShareNode(s.snap, neighbors(sharers))
}

func neighbors(sharers []*sharer) (all []reconcile.Neighbor) {
	for _, c := range sharers {
		all = append(all, reconcile.Neighbor{Service: c.service, Template: c.template})
	}
	return all
}

// isHeldByDefault reports whether a service other than c keeps a volume pinned, and none asks for that with the option.
func (s *sharing) isHeldByDefault(volume string, c *sharer) bool {
	holds := func(u use) bool { return u.sharer != c && u.isSingle() && volumespec.MayPinByDefault(u.mount) }
	return slices.ContainsFunc(s.of(volume), holds) && !slices.ContainsFunc(s.of(volume), func(u use) bool { return volumespec.IsPinned(u.mount) })
}

// holdersWith returns c and the services that keep a volume pinned against the mount m of c. One without replicas does not count,
// because c may take over from it. For the same reason, readers and jobs do not count against a service that writes the data.
func (s *sharing) holdersWith(volume string, c *sharer, m *modelv1.Mount) []*sharer {
	holders := []*sharer{c}
	owns := func(svc *modelv1.Service, m *modelv1.Mount) bool {
		return svc.GetSpec().GetReplicated() != nil && volumespec.HoldsData(m)
	}
	for _, u := range s.of(volume) {
		yields := owns(c.service, m) && !owns(u.service, u.mount)
		if u.isSingle() && u.tasks > 0 && !yields && !slices.Contains(holders, u.sharer) {
			holders = append(holders, u.sharer)
		}
	}
	return holders
}

// endPinsOfCaches ends the pins of the volumes that c newly marks as caches, unless another mount needs them. The data stays on its node.
func (s *sharing) endPinsOfCaches(tx *store.Tx, c *sharer, running *modelv1.TaskTemplate) error {
	for u := range c.uses(s.snap) {
		v := tx.VolumeByName(u.volume)
		if v == nil || !volumespec.IsCache(u.mount) || volumespec.IsCache(mountOf(running, u.mount)) || s.needsPin(u.volume) {
			continue
		}
		if err := deletePin(tx, v); err != nil {
			return err
		}
	}
	return nil
}

// needsPin reports whether a service mounts a volume as more than a cache, or makes snapshots of it.
func (s *sharing) needsPin(volume string) bool {
	for _, m := range mountsOf(s.snap, volume) {
		if volumespec.IsSnapshot(m) {
			return true
		}
	}
	return slices.ContainsFunc(s.of(volume), func(u use) bool { return !volumespec.IsCache(u.mount) })
}
