package reconcile

import (
	"cmp"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// hasPinnedVolumes reports whether a new task of a revision has pinned volumes in a slot, or waits for one.
func (sp *servicePlanner) hasPinnedVolumes(number, slot uint64) bool {
	pins := func(m *modelv1.Mount) bool { return volumespec.Pins(sp.service, m) }
	return hasMount(sp.snap, sp.id, number, pins) || len(sp.followed(number, slot)) > 0 || sp.awaitedPin(number, slot) != ""
}

// placePinned places tasks of a revision that has pinned volumes. Their names can differ between the
// slots, so it places the tasks one by one.
func (sp *servicePlanner) placePinned(number uint64, requests []placementRequest, o *outcome) []placement {
	places := make([]placement, len(requests))
	for _, i := range sp.boundSlotsFirst(number, requests) {
		r := requests[i]
		volumes, err := sp.pinnedVolumes(number, r.slot)
		if err != nil { // control accepts only valid names, so a newer version wrote this one
			sp.Log.Error("reading the pinned volumes of a task failed, it stays pending", slog.String("service", sp.id.String()), slog.Any("err", err))
			places[i].reason = err.Error()
			continue
		}
		reason := cmp.Or(sp.awaitedPin(number, r.slot), sp.moving(volumes, o), sp.renaming(volumes), sp.unknownLocation(volumes, o))
		if reason == "" {
			reason = sp.locateNewPins(volumes)
		}
		if reason != "" {
			places[i].reason = reason
			o.addRefusal(schedule.Outcome{Reason: reason})
			continue
		}
		places[i] = sp.placeWithVolumes(sp.withSlotData(volumes, number, r.slot), number, r, o)
		if node := places[i].node; !node.IsZero() {
			places[i].volumes = sp.pin(volumes, node)
		}
	}
	return places
}

// placeWithVolumes places a task on the node of its volumes, or lets it wait for that node.
func (sp *servicePlanner) placeWithVolumes(volumes []schedule.Volume, number uint64, r placementRequest, o *outcome) placement {
	if name, t := sp.stoppingUser(volumes); t != nil {
		return awaitUser(name, t, o)
	}
	g := *sp.group(revision{sp.id, number})
	g.Volumes = volumes
	return sp.placeGroup(&g, number, []placementRequest{r}, o)[0]
}

// boundSlotsFirst returns the indexes of requests, first those whose slot has a pin. A slot with a new volume can choose its node, and
// must not take the only one of another slot.
func (sp *servicePlanner) boundSlotsFirst(number uint64, requests []placementRequest) []int {
	var bound, free []int
	for i, r := range requests {
		volumes, _ := sp.pinnedVolumes(number, r.slot) // placePinned reports the error
		if slices.ContainsFunc(volumes, hasNode) {
			bound = append(bound, i)
		} else {
			free = append(free, i)
		}
	}
	return append(bound, free...)
}

func stillInUse(volume string, t *store.Task) string {
	return fmt.Sprintf("volume %s is still in use by task %s, which is stopping", volume, t.ID.Short())
}

// awaitUser lets a task wait until t, which has one of its volumes, has ended.
func awaitUser(volume string, t *store.Task, o *outcome) placement {
	reason := stillInUse(volume, t)
	o.addRefusal(schedule.Outcome{Reason: reason, LacksResources: true})
	return placement{reason: reason}
}

// pinnedVolumes returns the pinned volumes of a slot. Those that do not exist yet have a new id. All
// services of the round share them.
func (sp *servicePlanner) pinnedVolumes(number, slot uint64) ([]schedule.Volume, error) {
	pinned, err := placeholder.PinnedVolumes(sp.snap.Revision(sp.id, number).GetTemplate(), sp.service, slot)
	if err != nil {
		return nil, err
	}
	volumes := make([]schedule.Volume, len(pinned))
	for i, p := range pinned {
		if v := sp.snap.VolumeByName(p.Name); v != nil {
			volumes[i] = schedule.VolumeOf(v)
		} else if v, planned := sp.newVolumes[p.Name]; planned {
			volumes[i] = v
		} else {
			volumes[i] = schedule.Volume{ID: id.New(), Name: p.Name, Labels: p.Labels}
		}
	}
	for _, v := range sp.followed(number, slot) {
		if !slices.ContainsFunc(pinned, func(p placeholder.PinnedVolume) bool { return p.Name == v.GetName() }) {
			volumes = append(volumes, schedule.VolumeOf(v))
		}
	}
	return volumes, nil
}

// locateNewPins sets the node of the volumes that have no pin yet, but have data of earlier tasks. It returns the reason if an
// operator must choose among several copies, or "".
func (sp *servicePlanner) locateNewPins(volumes []schedule.Volume) string {
	for i, v := range volumes {
		if !v.Node.IsZero() {
			continue
		}
		data, others := sp.unpinnedCopies(v.Name).Locate()
		if len(others) > 0 {
			names := []string{sp.nodeNameOf(data.Node.Bytes())}
			for _, node := range others {
				names = append(names, sp.nodeNameOf(node.Bytes()))
			}
			return awaitsChoice(v.Name, joinNames(names))
		}
		volumes[i].Node = data.Node
	}
	return ""
}

// unpinnedCopies returns the result of UnpinnedCopies for one volume of the service.
func (sp *servicePlanner) unpinnedCopies(volume string) Copies {
	if sp.unpinned == nil {
		sp.unpinned = UnpinnedCopies(sp.snap, sp.id)
	}
	return sp.unpinned[volume]
}

func awaitsChoice(volume, nodes string) string {
	return fmt.Sprintf("volume %s has data on %s; choose the node with: %s", volume, nodes, phrase.PinCommand(volume))
}

// moving returns the reason if a command moves one of the volumes to another node, or "".
func (sp *servicePlanner) moving(volumes []schedule.Volume, o *outcome) string {
	for _, v := range volumes {
		if found := sp.snap.Volume(v.ID); store.IsMoving(found, sp.now) {
			o.wakeAt(time.Unix(0, found.GetMove().GetUntil()))
			return fmt.Sprintf("volume %s is being moved to %s", v.Name, sp.nodeNameOf(found.GetMove().GetTo()))
		}
	}
	return ""
}

// renaming returns the reason if the node of one of the volumes has yet to confirm a replacement, or "".
func (sp *servicePlanner) renaming(volumes []schedule.Volume) string {
	for _, v := range volumes {
		if store.AwaitsRename(sp.snap.Volume(v.ID)) {
			return fmt.Sprintf("volume %s waits for node %s to finish its replacement", v.Name, sp.nodeNameOf(v.Node.Bytes()))
		}
	}
	return ""
}

// nodeNameOf returns the name of a node, or its id if it was removed.
func (sp *servicePlanner) nodeNameOf(node []byte) string {
	if n := sp.snap.Node(id.Of(node)); n != nil {
		return nodeFactsOf(n).plan.Name
	}
	return id.Of(node).Short()
}

// stoppingUser returns a task that is to stop but may still write to one of the volumes, and the name of
// that volume. Without one, the task is nil. A task can be shut down while its node is lost, and the
// old container may still run when the node returns.
func (sp *servicePlanner) stoppingUser(volumes []schedule.Volume) (volume string, user *store.Task) {
	for _, v := range volumes {
		if f := sp.nodes[v.Node]; f == nil || f.reap.Down {
			continue // the scheduler gives the reason
		}
		for t := range sp.snap.TasksByNode(v.Node) {
			stops := sp.isToStop(t) && !t.Terminal() && !t.Held()
			if stops && sp.usesVolume(t, v) && !HasSnapshot(sp.snap, t, v.Name) {
				return v.Name, t
			}
		}
	}
	return "", nil
}

// isToStop reports whether t is told to stop, or will be when the loop plans its service. That can be later in this round.
func (r *round) isToStop(t *store.Task) bool {
	svc := r.snap.Service(t.Service)
	hasNoReplicas := svc.GetSpec().GetReplicated() != nil && svc.GetSpec().GetReplicated().GetReplicas() == 0
	return t.Desired > taskstate.Running || svc.GetRemoving() || hasNoReplicas
}

// usesVolume reports whether t, a task of any service on the node of v, uses v with a pin or without one.
func (sp *servicePlanner) usesVolume(t *store.Task, v schedule.Volume) bool {
	for name := range namedVolumes(sp.snap, t.Service, t.Revision, t.Slot, t.Node) {
		if name == v.Name {
			return true
		}
	}
	return slices.Contains(t.Volumes, v.ID)
}

// pin returns the volumes of a task for the plan that places it on node. Those that do not exist yet are
// complete, so that the same entry creates them.
func (sp *servicePlanner) pin(volumes []schedule.Volume, node id.ID) []*modelv1.Volume {
	out := make([]*modelv1.Volume, len(volumes))
	for i, v := range volumes {
		out[i] = &modelv1.Volume{Id: v.ID.Bytes()}
		if sp.snap.Volume(v.ID) == nil {
			out[i].Name, out[i].Labels = v.Name, v.Labels
			v.Node = node
			sp.newVolumes[v.Name] = v
		}
	}
	return out
}

// mayHaveData reports whether a volume with the data of the task is still on the node of the task. Its record
// then stays until the node has reported its end, so that no other task gets the volume before.
func (sp *servicePlanner) mayHaveData(t *store.Task) bool {
	if !t.Terminal() && sp.reapNodes[t.Node].Down && len(LocalVolumes(sp.snap, t)) > 0 {
		return true
	}
	return slices.ContainsFunc(t.Volumes, func(x id.ID) bool {
		v := sp.snap.Volume(x)
		return v != nil && id.Of(v.GetNode()) == t.Node
	})
}
