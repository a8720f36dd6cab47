package volumes

import (
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/control/teams"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The scheduler pins a volume to a node that suits its first task. That node need not suit the other services with the
// volume, which a deployment may create later. So the request of the first service pins such volumes.

// A pinGroup has the volumes that several services need on one node.
type pinGroup struct {
	*sharing
	// volumes are all of them, and missing are those that await their pin.
	volumes, missing []string
}

// pinGroups returns the groups with the new pins of the service x.
func pinGroups(snap *store.Snapshot, x id.ID, stack *controlv1.StackContext) (groups []pinGroup) {
	c := storedSharer(snap, snap.Service(x), snap.Service(x).GetTarget())
	if c.service.GetOneOff() != nil || len(c.service.GetDefaultPins()) == 0 {
		return nil
	}
	s, seen := sharingWith(snap, c, stack), make(map[string]bool)
	for u := range c.uses(s.snap) {
		if seen[u.volume] || !volumespec.Pins(c.service, u.mount) || snap.VolumeByName(u.volume) != nil {
			continue
		}
		g := pinGroup{sharing: s, volumes: s.group(u.volume)}
		for _, name := range g.volumes {
			seen[name] = true
			if s.snap.VolumeByName(name) == nil && snap.InScope(name) && (s.isPinned(name) || s.deservesPin(name)) {
				g.missing = append(g.missing, name)
			}
		}
		if all := s.sharers(g.volumes...); len(all) > 1 && s.canShareNode(all) {
			groups = append(groups, g)
		}
	}
	return groups
}

// addGroups adds the volumes of other services that the groups will pin, so that the nodes are searched for their data too.
func (n newPins) addGroups(groups []pinGroup) {
	for _, g := range groups {
		for _, name := range g.missing {
			if _, asked := n[name]; !asked {
				n[name] = newPin{}
			}
		}
	}
}

// pinTogether pins the missing volumes of each group of the service x to one node. If no node takes the tasks now, it leaves
// the group to the scheduler.
func pinTogether(tx *store.Tx, x id.ID, stack *controlv1.StackContext) error {
	var preview *reconcile.Preview
	for _, g := range pinGroups(tx.Snapshot, x, stack) {
		node := g.nodeWithData()
		if node.IsZero() {
			if preview == nil {
				preview = reconcile.NewPreview(tx.Snapshot)
			}
			node = preview.PlaceTogether(x, neighbors(g.sharers(g.volumes...)))
		}
		for _, name := range g.missing {
			if node.IsZero() || tx.UnpinnedAt(name) != 0 { // its former node refuses a new pin
				continue
			}
			if err := tx.PutVolume(&modelv1.Volume{Id: id.New().Bytes(), Name: name, Node: node.Bytes()}); err != nil {
				return err
			}
			if err := teams.Admit(tx, "volume", name); err != nil {
				return err
			}
		}
	}
	return nil
}

// nodeWithData returns the node to which a pin or other data binds a service of the group, or zero.
func (g pinGroup) nodeWithData() id.ID {
	if i := slices.IndexFunc(g.volumes, func(name string) bool { return g.snap.VolumeByName(name) != nil }); i >= 0 {
		if node := id.Of(g.snap.VolumeByName(g.volumes[i]).GetNode()); g.snap.Node(node) != nil {
			return node
		}
	}
	for _, name := range g.volumes {
		for _, u := range g.of(name) {
			if data := reconcile.DataWithoutPin(g.snap, u.id(), g.snap.Service(u.id()).GetTarget(), u.slot); !data.Node.IsZero() {
				return data.Node
			}
		}
	}
	return id.ID{}
}
