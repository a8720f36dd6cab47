package reconcile

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// mistypedImage is an image that each storageHost rejects until the next update. Endless rejections would allow no rest.
const mistypedImage = "postgers"

// A storageHost models an agent with its containers and mounts. Without a connection, it continues with its last assignments.
type storageHost struct {
	c      *storageCluster
	n      int
	plugin *modelv1.CSINode
	// assigned is the state from which the last assignments came, or nil.
	assigned *store.Snapshot
	// offAt is the time at which the host was last switched off.
	offAt int64
	// stuck is true while the host neither starts nor stops containers.
	off, cutOff, leaseEnded, stuck bool
	states                         map[id.ID]taskstate.State
	containers                     map[id.ID]modelContainer // those that run
	mounts                         map[id.ID]*modelMount    // by volume
}

type modelContainer struct {
	volumes           []id.ID
	exclusive, plugin bool
}

// A modelMount is the record of a mount, which outlasts a reboot.
type modelMount struct {
	attachment []byte
	inKernel   bool
	// expired is true if the lease of the host has ended since a container has last started with the mount.
	expired bool
}

func newStorageHost(c *storageCluster, n int) *storageHost {
	return &storageHost{c: c, n: n, plugin: &modelv1.CSINode{Driver: testDriver, NodeId: fmt.Sprint("host", n)},
		states: make(map[id.ID]taskstate.State), containers: make(map[id.ID]modelContainer), mounts: make(map[id.ID]*modelMount)}
}

func (h *storageHost) disconnect(state modelv1.NodeState) {
	h.cutOff = true
	h.setState(state)
}

func (h *storageHost) lose() { h.disconnect(modelv1.NodeState_NODE_STATE_DOWN) }

func (h *storageHost) connect() {
	h.off, h.cutOff = false, false
	h.setState(modelv1.NodeState_NODE_STATE_READY)
}

// setState writes the status of the node. The leader finds a reboot when the node connects.
func (h *storageHost) setState(state modelv1.NodeState) {
	status := &modelv1.NodeStatus{State: state, RebootedAt: h.c.store.Snapshot().Node(nodeID(h.n)).GetStatus().GetRebootedAt()}
	if h.cutOff {
		status.LostSince = time.Now().UnixNano()
	} else if status.GetRebootedAt() < h.offAt {
		status.RebootedAt = time.Now().UnixNano()
	}
	h.c.write(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: nodeID(h.n).Bytes(), Status: status}}})
}

func (h *storageHost) switchOff() {
	time.Sleep(time.Millisecond) // log time advances
	h.off, h.offAt, h.assigned = true, time.Now().UnixNano(), nil
	h.kill(func(modelContainer) bool { return true })
	for _, m := range h.mounts {
		m.inKernel = false
	}
}

func (h *storageHost) expireLease() {
	h.leaseEnded = true
	h.kill(func(c modelContainer) bool { return c.exclusive })
	for _, m := range h.mounts {
		m.expired = true
	}
}

func (h *storageHost) endLease() {
	h.expireLease()
	h.c.endLeases(&logv1.LeaseEnded{Node: nodeID(h.n).Bytes()})
}

func (h *storageHost) kill(matches func(modelContainer) bool) {
	for task, c := range h.containers {
		if matches(c) {
			h.end(task, taskstate.Failed)
		}
	}
}

func (h *storageHost) end(task id.ID, state taskstate.State) {
	h.states[task] = state
	delete(h.containers, task)
}

func (h *storageHost) runs(matches func(modelContainer) bool) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(h.containers)), matches)
}

func isPlugin(c modelContainer) bool              { return c.plugin }
func (d *modelDisk) usedBy(c modelContainer) bool { return slices.Contains(c.volumes, d.id) }

func (h *storageHost) step() {
	if h.off {
		return
	}
	if !h.cutOff && !h.c.delays() {
		h.assigned, h.leaseEnded = h.c.store.Snapshot(), false
	}
	if h.assigned == nil {
		return
	}
	if !h.stuck && !h.c.delays() {
		h.stepTasks()
	}
	for _, d := range h.c.disks {
		h.release(d)
	}
	if !h.cutOff && !h.c.delays() {
		h.reportTasks()
	}
	if !h.cutOff && !h.c.delays() {
		h.reportStorage()
	}
}

func (h *storageHost) stepTasks() {
	for task := range h.containers {
		if t := h.assigned.Task(task); t == nil || t.Node != nodeID(h.n) {
			h.end(task, taskstate.Shutdown)
		}
	}
	for t := range h.assigned.TasksByNode(nodeID(h.n)) {
		spec := h.assigned.Revision(t.Service, t.Revision).GetTemplate().GetContainer()
		c := modelContainer{t.ClusterVolumes, h.assigned.Service(t.Service).GetSpec().GetExclusive(), spec.GetCsiNode() != ""}
		switch state := h.states[t.ID]; {
		case taskstate.Terminal(state):
		case h.assigned.AssignedState(t) > taskstate.Running:
			h.end(t.ID, taskstate.Shutdown)
		case state == taskstate.Running, c.exclusive && h.leaseEnded:
		case state < taskstate.Preparing:
			h.states[t.ID] = taskstate.Preparing
		case spec.GetImage() == mistypedImage && t.Revision == h.assigned.Service(t.Service).GetTarget():
			h.end(t.ID, taskstate.Rejected)
		case t.Held():
			h.states[t.ID] = taskstate.Ready
		case !slices.ContainsFunc(c.volumes, func(x id.ID) bool { return !h.mount(h.c.disk(x)) }):
			h.states[t.ID], h.containers[t.ID] = taskstate.Running, c
		}
	}
}

func (h *storageHost) attachment(d *modelDisk) *modelv1.VolumeAttachment {
	return volumespec.AttachmentTo(h.assigned.ClusterVolume(d.id), nodeID(h.n).Bytes())
}

func (h *storageHost) canCall(d *modelDisk) bool {
	return h.runs(isPlugin) && d.fault != nodePluginFails
}

// mount reports whether the host has mounted d under its current attachment.
func (h *storageHost) mount(d *modelDisk) bool {
	a := h.attachment(d)
	if a.GetState() != volumespec.Attached || h.assigned.ClusterVolume(d.id).GetUnverified() {
		return false
	}
	if h.mounts[d.id] == nil {
		h.mounts[d.id] = &modelMount{attachment: a.GetId()}
	}
	m := h.mounts[d.id]
	if !bytes.Equal(m.attachment, a.GetId()) {
		return false
	}
	m.inKernel, m.expired = m.inKernel || h.canCall(d) && d.attached[h.plugin.GetNodeId()], false
	return m.inKernel
}

// release unmounts d if its attachment ends or has vanished.
func (h *storageHost) release(d *modelDisk) {
	m, a := h.mounts[d.id], h.attachment(d)
	if m == nil {
		return
	}
	if !bytes.Equal(m.attachment, a.GetId()) {
		h.kill(d.usedBy)
	} else if a.GetState() != volumespec.Detaching {
		return
	}
	if !h.runs(d.usedBy) && h.canCall(d) && !h.c.delays() {
		delete(h.mounts, d.id)
	}
}

func (h *storageHost) reportTasks() {
	for t := range h.c.store.Snapshot().TasksByNode(nodeID(h.n)) {
		if !t.Terminal() && h.states[t.ID] > t.Observed {
			h.c.report(t, h.states[t.ID])
		}
	}
}

func (h *storageHost) reportStorage() {
	old := h.c.store.Snapshot().Node(nodeID(h.n)).GetDescription()
	now := proto.CloneOf(old)
	now.History, now.CsiNodes, now.ClusterVolumes = h.assigned.Cluster().GetHistory(), []*modelv1.CSINode{proto.CloneOf(h.plugin)}, nil
	if !h.runs(isPlugin) {
		now.CsiNodes[0].Fault = "the plugin does not run"
	}
	for _, d := range h.c.disks {
		if r := h.reportOf(d); r.GetAttachment() != nil {
			now.ClusterVolumes = append(now.ClusterVolumes, r)
		}
	}
	if !proto.Equal(old, now) {
		h.c.write(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: nodeID(h.n).Bytes(), Description: now}}})
	}
}

func (h *storageHost) reportOf(d *modelDisk) *modelv1.ClusterVolumeReport {
	a := h.attachment(d)
	r := &modelv1.ClusterVolumeReport{Volume: d.id.Bytes(), Attachment: a.GetId()}
	if m := h.mounts[d.id]; m != nil {
		r.Attachment, r.Mounted = m.attachment, true
	}
	if bytes.Equal(r.GetAttachment(), a.GetId()) {
		r.State = a.GetState()
	}
	if d.fault == nodePluginFails {
		r.Fault = "the device does not answer"
	}
	return r
}
