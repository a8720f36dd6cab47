package control

import (
	"fmt"
	"slices"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/featurelevel"
	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// mountOf returns the mount of a template with the same volume as m, or nil.
func mountOf(t *modelv1.TaskTemplate, m *modelv1.Mount) *modelv1.Mount {
	for _, o := range t.GetContainer().GetMounts() {
		if featurelevel.IsVolume(o) && o.GetSource() == m.GetSource() {
			return o
		}
	}
	return nil
}

// followPins prepares the volumes that next adds to a service: its tasks wait for the node of one that is pinned, now or
// later. It returns an error if the service cannot follow a pin. running is nil for a new service. The caller owns next.
func followPins(snap *store.Snapshot, svc *modelv1.Service, spec *modelv1.ServiceSpec, next, running *modelv1.TaskTemplate) error {
	for _, m := range next.GetContainer().GetMounts() {
		m.WaitForPin = false
		if !featurelevel.IsVolume(m) || m.GetSource() == "" {
			continue
		}
		if old := mountOf(running, m); old != nil {
			m.WaitForPin = old.GetWaitForPin()
			continue
		}
		m.WaitForPin = snap.FeatureLevel() >= featurelevel.Third
		if v := reconcile.NamedVolume(snap, &modelv1.Service{Id: svc.GetId(), Spec: spec}, m, 0); v != nil && orchestrate.HasNodeSlots(spec) {
			return refuseGlobalPin(spec.GetName(), v.GetName(), volumeNode(snap, v))
		}
	}
	return nil
}

func refuseGlobalPin(service, volume, node string) error {
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "service %s: volume %s is pinned to node %s, and a global service or job has a task on each node", service, volume, node),
		"use the mode replicated or replicated-job, or another name for the volume")
}

// checkEarlierUsers returns an error if a service would not follow v to another node.
func checkEarlierUsers(snap *store.Snapshot, v *modelv1.Volume) error {
	for svc := range snap.Services() {
		if svc.GetRemoving() || !mayMount(snap, idOf(svc.GetId()), v.GetName()) {
			continue
		}
		t := reconcile.NewFollower(snap, svc).UserBeforePin(v)
		if t == nil {
			continue
		}
		if !t.Terminal() {
			return refuseRunning(snap, v.GetName(), t)
		}
		name := svc.GetSpec().GetName()
		hint := "stop the service with: ctl service scale " + name + "=0"
		if svc.GetSpec().GetReplicated() == nil {
			hint = "remove the job, and create it again after the move: ctl service rm " + name
		}
		return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "volume %s cannot be moved: service %s has used it since before its pin, and would not follow it", v.GetName(), name), hint)
	}
	return nil
}

// An ownVolume is the volume of a task on one node, while a volume with its name is pinned to another node.
type ownVolume struct {
	pinned *modelv1.Volume
	tasks  []*store.Task
	// left means that the successors of the tasks get the pinned volume.
	left bool
}

// leaving describes a volume that is left.
func (o ownVolume) leaving(snap *store.Snapshot) string {
	return fmt.Sprintf("its next task leaves the data of volume %s on %s, and gets the volume that is pinned to %s",
		o.pinned.GetName(), display.NodeName(snap.Node(o.tasks[0].Node)), volumeNode(snap, o.pinned))
}

// ownVolumes returns the volumes that tasks of a service use in place of pinned ones. It ignores tasks that have ended.
func ownVolumes(snap *store.Snapshot, svc *modelv1.Service, tasks []*store.Task) (out []ownVolume) {
	for _, t := range tasks {
		for _, m := range snap.Revision(t.Service, t.Revision).GetTemplate().GetContainer().GetMounts() {
			v := reconcile.NamedVolume(snap, svc, m, t.Slot)
			if v == nil || t.Terminal() || !reconcile.IsAwayFrom(snap, t, v) {
				continue
			}
			left := exec.IsPinned(m) || !reconcile.HasOwnData(snap, t, v)
			if left && t.Desired > taskstate.Running { // it has its successor, for example on a node that is lost
				continue
			}
			i := slices.IndexFunc(out, func(o ownVolume) bool { return o.pinned == v && o.left == left })
			if i < 0 {
				i, out = len(out), append(out, ownVolume{pinned: v, left: left})
			}
			if !slices.Contains(out[i].tasks, t) {
				out[i].tasks = append(out[i].tasks, t)
			}
		}
	}
	return out
}

// ownVolumeWarnings returns a warning for each service whose tasks do not use the pinned volume with the name.
func ownVolumeWarnings(snap *store.Snapshot, name string) (warnings []string) {
	for svc := range snap.Services() {
		if !mayMount(snap, idOf(svc.GetId()), name) {
			continue
		}
		for _, o := range ownVolumes(snap, svc, slices.Collect(snap.TasksByService(idOf(svc.GetId())))) {
			switch service := svc.GetSpec().GetName(); {
			case o.pinned.GetName() != name:
			case o.left:
				warnings = append(warnings, fmt.Sprintf("service %s still runs: %s; see: ctl explain %[1]s", service, o.leaving(snap)))
			default:
				warnings = append(warnings, fmt.Sprintf("service %s keeps its own volume %s on node %s, and does not use the pinned one; see: ctl explain %s",
					service, name, display.NodeName(snap.Node(o.tasks[0].Node)), service))
			}
		}
	}
	return warnings
}

// runningCopyWarnings returns a warning for each service whose tasks run with another copy of v, and do not stay with it.
func runningCopyWarnings(snap *store.Snapshot, v *modelv1.Volume) (warnings []string) {
	for svc := range snap.Services() {
		if !mayMount(snap, idOf(svc.GetId()), v.GetName()) {
			continue
		}
		for _, o := range ownVolumes(snap, svc, slices.Collect(snap.TasksByService(idOf(svc.GetId())))) {
			if o.left && o.pinned == v {
				warnings = append(warnings, fmt.Sprintf("service %s runs with the volume %s on node %s; keep that data with: ctl volume create --opt pin=true --node %[3]s %[2]s",
					svc.GetSpec().GetName(), v.GetName(), display.NodeName(snap.Node(o.tasks[0].Node))))
			}
		}
	}
	return warnings
}

// lostPinWarnings returns a warning if services follow the pinned volume with the name. Their mounts do not pin the next one.
func lostPinWarnings(snap *store.Snapshot, name string) []string {
	var services []string
	for svc := range snap.Services() {
		if !svc.GetRemoving() && reconcile.NewFollower(snap, svc).Needs(name, max(1, slotCount(svc))) {
			services = append(services, svc.GetSpec().GetName())
		}
	}
	if len(services) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("volume %s: without the option pin, %s will not pin the next volume, and a later task can start on a node without its data; "+
		"pin it to the node of the next task with: ctl volume create --opt pin=true --node NODE %s", name, display.ServiceNames(services), name)}
}

// ownVolumes adds the volumes that tasks of a service use in place of pinned ones.
func (e *explainer) ownVolumes(svc *modelv1.Service, tasks []*store.Task) {
	name := svc.GetSpec().GetName()
	for _, o := range ownVolumes(e.snap, svc, tasks) {
		if o.left {
			volume, node := o.pinned.GetName(), e.nodeRef(o.tasks[0].Node)
			e.add(rankDegraded, name+": "+o.leaving(e.snap), "ctl volume unpin "+volume, append(e.places(o.tasks),
				fmt.Sprintf(`to keep that data, end the pin and run "ctl volume create --opt pin=true --node %s %s"; to leave it, restart the service`, node, volume))...)
			continue
		}
		text := fmt.Sprintf("%s: it has its own volume %s, and does not use the one that is pinned to %s", name, o.pinned.GetName(), volumeNode(e.snap, o.pinned))
		command, evidence := "ctl volume ls", e.places(o.tasks)
		if svc.GetSpec().GetReplicated() != nil {
			command = "ctl service scale " + name + "=0"
			evidence = append(evidence, "to use the pinned volume, scale the service to 0 and up again; its own data stays on its node")
		}
		e.add(rankNoted, text, command, evidence...)
	}
}

// taskVolumes returns the pinned volumes that a task without a node needs, if they exist.
func taskVolumes(snap *store.Snapshot, t *store.Task) []*modelv1.Volume {
	svc := snap.Service(t.Service)
	return slotVolumes(snap, svc, reconcile.NewFollower(snap, svc), t.Revision, t.Slot)
}

// slotVolumes returns the pinned volumes that a new task of a revision needs in a slot, if they exist.
func slotVolumes(snap *store.Snapshot, svc *modelv1.Service, follower *reconcile.Follower, number, slot uint64) (out []*modelv1.Volume) {
	for _, m := range snap.Revision(idOf(svc.GetId()), number).GetTemplate().GetContainer().GetMounts() {
		if v := reconcile.NamedVolume(snap, svc, m, slot); v != nil && exec.IsPinned(m) {
			out = append(out, v)
		}
	}
	return append(out, follower.Volumes(number, slot)...)
}

// awaitedRemoval completes the reason of a task that waits because one of its volumes is being removed. It reports
// whether that is so.
func (e *explainer) awaitedRemoval(t *store.Task, r *reason) bool {
	for _, v := range taskVolumes(e.snap, t) {
		if !v.GetRemoving() {
			continue
		}
		node := volumeNode(e.snap, v)
		r.evidence = []string{fmt.Sprintf("ctl volume rm %s has not finished; within a minute after %s answers, the task starts: with the data if the node still has it, or else with an empty volume", v.GetName(), node)}
		if e.snap.Node(idOf(v.GetNode())) == nil {
			r.command, r.evidence = "ctl volume unpin "+v.GetName(), []string{"its node was removed from the swarm"}
		} else {
			r.command = "ctl explain " + e.nodeRef(idOf(v.GetNode()))
		}
		return true
	}
	return false
}
