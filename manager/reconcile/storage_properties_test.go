package reconcile

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/clustervolume"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A storageCluster checks three properties:
//
//  1. Only one host has a single volume: in the records, in the storage system, and with containers. No attachment begins
//     for a held task.
//  2. An attachment without a running user makes progress, or has an obstacle that "ctl explain" shows.
//  3. A volume that fails or hangs delays no other one.

// checkStep checks what must hold at any time.
func (c *storageCluster) checkStep() {
	snap := c.store.Snapshot()
	for _, d := range c.disks {
		v := c.record(d)
		writers := slices.DeleteFunc(slices.Clone(c.hosts), func(h *storageHost) bool { return !h.runs(d.usedBy) })
		if d.single && max(len(v.GetAttachments()), len(d.attached), len(writers)) > 1 {
			c.fail("property 1: volume %s is attached to %v and used on %d hosts", d.name, d.attached, len(writers))
		}
		for _, h := range writers {
			if !d.attached[h.plugin.GetNodeId()] {
				c.fail("property 1: host %d uses volume %s, which is attached to %v", h.n, d.name, d.attached)
			}
		}
		for _, a := range v.GetAttachments() {
			mayStart := func(t *store.Task) bool { return t.Desired <= taskstate.Running }
			if !c.hasUser(d, a, mayStart) && !clustervolume.Next(snap, v, id.New).Writes() && !c.showsWait(d, a) {
				c.fail("property 2: volume %s stays on %s without a user or a reason", d.name, a.GetDriverNodeId())
			}
		}
		c.checkExplained(d)
	}
	c.checkProgress()
}

// checkExplained wants a finding for each wait of d, with its node, its fault and a command.
func (c *storageCluster) checkExplained(d *modelDisk) {
	waits := c.waits(d)
	if c.explain == nil || len(waits) == 0 {
		return
	}
	findings := c.explain(c.db, d.id.String())
	for _, w := range waits {
		node := c.store.Snapshot().Node(w.Node).GetDescription().GetHostname()
		if !slices.ContainsFunc(findings, func(f *controlv1.Finding) bool {
			return strings.Contains(f.GetCause(), node) && strings.Contains(f.GetCause(), w.Fault) && strings.Contains(f.GetCommand(), "ctl ")
		}) {
			c.fail("property 2: volume %s waits for %+v, and explain shows %v", d.name, w, findings)
		}
	}
}

// maxDelay is the number of steps that random delays and lost answers can add to an action. A faulty volume must add none.
const maxDelay = 30

func (c *storageCluster) checkProgress() {
	delayed := make(map[string]int)
	for _, text := range c.unfoundedDelays(false) {
		if delayed[text] = c.delayed[text] + 1; delayed[text] > maxDelay {
			c.fail("property 3: for %d steps, %s", maxDelay, text)
		}
	}
	c.delayed = delayed
}

// unfoundedDelays describes the volumes and tasks that wait without an obstacle of their own in the model.
func (c *storageCluster) unfoundedDelays(atRest bool) (all []string) {
	for _, d := range c.disks {
		for _, w := range c.waits(d) {
			if (atRest || !c.mayAwaitTimer(w) && !d.queues(w)) && !c.isObstacle(d, w) {
				all = append(all, fmt.Sprintf("volume %s waits without an obstacle of its own: %+v", d.name, w))
			}
		}
	}
	for t := range c.store.Snapshot().Tasks() {
		if starts := isPlaced(t) && !t.Held() && !running(t); starts && c.answers(t.Node) && !c.hasWaitingVolume(t) {
			all = append(all, fmt.Sprintf("task %s of service %d does not start, although none of its volumes waits", t.ID, t.Service[15]))
		}
	}
	return all
}

// queues is true for a call that waits behind one for another node. A volume has one call at a time.
func (d *modelDisk) queues(w clustervolume.Wait) bool {
	return w.Cause == clustervolume.DriverCall && d.call != nil && w.Node != id.Of(d.call.Attachment.GetNode())
}

// mayAwaitTimer is true for a wait that can last until the next step of an update, or the restart of a node plugin.
func (c *storageCluster) mayAwaitTimer(w clustervolume.Wait) bool {
	return w.Cause == clustervolume.InUse || w.Cause == clustervolume.NodeFault && !c.host(w.Node).runs(isPlugin)
}

func (c *storageCluster) hasUser(d *modelDisk, a *modelv1.VolumeAttachment, matches func(*store.Task) bool) bool {
	for t := range c.store.Snapshot().TasksByNode(id.Of(a.GetNode())) {
		if slices.Contains(t.ClusterVolumes, d.id) && matches(t) {
			return a.GetState() == volumespec.Attached || wanted(t) && clustervolume.IsLost(c.store.Snapshot().Node(t.Node)) // the loop replaces t
		}
	}
	return false
}

func (c *storageCluster) waits(d *modelDisk) []clustervolume.Wait {
	return clustervolume.Waits(c.store.Snapshot(), c.record(d))
}

func (c *storageCluster) showsWait(d *modelDisk, a *modelv1.VolumeAttachment) bool {
	return slices.ContainsFunc(c.waits(d), func(w clustervolume.Wait) bool { return c.record(d).GetUnverified() || w.Node == id.Of(a.GetNode()) })
}

// checkNewAttachments compares the attachments of d with those in an earlier snapshot.
func (c *storageCluster) checkNewAttachments(before *store.Snapshot, d *modelDisk) {
	for _, a := range c.record(d).GetAttachments() {
		needs := func(t *store.Task) bool { return t.Node == id.Of(a.GetNode()) && wanted(t) && !t.Held() }
		if volumespec.AttachmentTo(before.ClusterVolume(d.id), a.GetNode()) == nil && !slices.ContainsFunc(slices.Collect(before.TasksByClusterVolume(d.id)), needs) {
			c.fail("property 1: volume %s gets an attachment to %s, where no task is to run", d.name, a.GetDriverNodeId())
		}
	}
}

// checkNoMount runs before the storage system attaches or detaches d. Only a failover may take a disk from a mount.
func (c *storageCluster) checkNoMount(h *storageHost, d *modelDisk) {
	m := h.mounts[d.id]
	if m == nil || !m.inKernel {
		return
	}
	if failsOver := d.failover && m.expired; d.call.Action == clustervolume.Publish || !failsOver {
		c.fail("property 1: %s for volume %s, which host %d has mounted", d.call.Action, d.name, h.n)
	}
}

// checkRest checks a cluster that makes no more progress. Each remaining wait needs a cause in the model.
func (c *storageCluster) checkRest() {
	if all := c.unfoundedDelays(true); len(all) > 0 {
		c.fail("properties 2 and 3: %q", all)
	}
	for _, d := range c.disks {
		for _, a := range c.record(d).GetAttachments() {
			isUsed := c.hasUser(d, a, wanted) || c.hasUser(d, a, c.restartAwaitsSilentNode)
			if !isUsed && !c.showsWait(d, a) && !c.host(id.Of(a.GetNode())).cutOff {
				c.fail("property 2: volume %s rests on %s without a user or a reason", d.name, a.GetDriverNodeId())
			}
		}
	}
	c.checkNoMissedChange()
}

// restartAwaitsSilentNode is true for a failed task whose slot has an earlier one on a silent node that is not Down yet. The task
// keeps its volume for the restart. A real leader would set the node Down after some seconds, but the model leaves that to chance.
func (c *storageCluster) restartAwaitsSilentNode(t *store.Task) bool {
	snap := c.store.Snapshot()
	mayRunUnseen := func(other *store.Task) bool {
		return !other.Terminal() && snap.Node(other.Node).GetStatus().GetState() == modelv1.NodeState_NODE_STATE_UNKNOWN
	}
	return t.Desired <= taskstate.Running && t.Slot != 0 && slices.ContainsFunc(slices.Collect(snap.TasksBySlot(t.Service, t.Slot)), mayRunUnseen)
}

func (c *storageCluster) answers(node id.ID) bool { return !c.host(node).cutOff && !c.host(node).stuck }

func (c *storageCluster) hasWaitingVolume(t *store.Task) bool {
	return slices.ContainsFunc(t.ClusterVolumes, func(x id.ID) bool { return len(c.waits(c.disk(x))) > 0 })
}

func (c *storageCluster) isObstacle(d *modelDisk, w clustervolume.Wait) bool {
	switch w.Cause {
	case clustervolume.Unverified:
		return !slices.ContainsFunc(w.Silent, c.answers)
	case clustervolume.NoController:
		return !slices.ContainsFunc(c.hosts, func(h *storageHost) bool { return !h.cutOff && h.runs(isPlugin) })
	case clustervolume.DriverFault, clustervolume.DriverCall:
		return d.fault != noDiskFault && w.Fault != ""
	case clustervolume.NodeFault:
		return d.fault == nodePluginFails || !c.answers(w.Node)
	case clustervolume.InUse:
		return !c.answers(w.Node) || slices.ContainsFunc(w.Tasks, NewPreview(c.store.Snapshot()).round.mustLeave)
	case clustervolume.NodeConfirmation:
		return !c.answers(w.Node) || c.record(d).GetUnverified() && len(c.waits(d)) > 1
	}
	return !c.answers(w.Node)
}

// checkNoMissedChange fails if a new leader would have work that the watcher has not found.
func (c *storageCluster) checkNoMissedChange() {
	w := newWatcher(c.store)
	defer w.close()
	r := newRound(Config{Log: slog.New(slog.DiscardHandler)}, w.update(), w)
	w.now, r.now = c.watcher.now, c.watcher.now
	if r.services(w); r.plans.units > 0 {
		c.fail("service %d has not become dirty: %v", r.plans.owners[0][15], r.plans.planned[0])
	}
}

// fail ends the test with the state of the cluster.
func (c *storageCluster) fail(format string, args ...any) {
	c.t.Helper()
	snap := c.store.Snapshot()
	for _, h := range c.hosts {
		n := snap.Node(nodeID(h.n))
		c.t.Logf("host %d: %v %v, off %t, %d mounts", h.n, n.GetStatus().GetState(), n.GetSpec().GetAvailability(), h.off, len(h.mounts))
	}
	for _, d := range c.disks {
		c.t.Logf("volume %s: fault %d, unverified %t, attached %v", d.name, d.fault, c.record(d).GetUnverified(), d.attached)
		for _, a := range c.record(d).GetAttachments() {
			c.t.Logf("  %s %v", a.GetDriverNodeId(), a.GetState())
		}
	}
	for svc := range snap.Services() {
		for _, t := range c.tasks(int(svc.GetId()[15]), func(t *store.Task) bool { return !t.Terminal() || t.Desired <= taskstate.Running }) {
			c.t.Logf("task %s.%d r%d on %q: %s/%s %s", svc.GetSpec().GetName(), t.Slot, t.Revision, snap.Node(t.Node).GetDescription().GetHostname(),
				taskstate.Name(t.Desired), taskstate.Name(t.Observed), t.Reason)
		}
	}
	c.t.Fatalf(format, args...)
}
