package volumes

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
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

// A ServiceChange is the part of a request for a service that concerns its volumes.
type ServiceChange struct {
	// Service becomes the new record, and gets the spec Spec.
	Service *modelv1.Service
	Spec    *modelv1.ServiceSpec
	// Next is the new template, or nil if it does not change. Running is nil for a new service.
	Next, Running *modelv1.TaskTemplate
	// Stack is nil outside of a deployment.
	Stack *controlv1.StackContext
}

// PrepareMounts writes into the service and its next template what the managers decide about the volumes: which are pinned by
// default, which wait for a pin, and whose options the agents check. It returns an error if the service cannot follow a pin.
func PrepareMounts(tx *store.Tx, change ServiceChange) error {
	checkChangedOptions(change.Next, change.Running)
	svc := change.Service
	c := &sharer{&modelv1.Service{Id: svc.GetId(), Spec: change.Spec, DefaultPins: svc.GetDefaultPins()}, cmp.Or(change.Next, change.Running)}
	all := newSharing(tx.Snapshot)
	if volumespec.HasNamedVolumes(c.template) {
		all = sharingWith(tx.Snapshot, c, change.Stack)
	}
	if svc.GetOneOff() == nil {
		if err := all.endPinsOfCaches(tx, c, change.Running); err != nil {
			return err
		}
		if tx.FeatureLevel() >= featurelevel.Seventh {
			all.decidePins(c, change.Running)
			svc.DefaultPins = c.service.GetDefaultPins()
		}
	}
	if change.Next == nil {
		return nil
	}
	return all.followPins(tx.Snapshot, c, change.Running)
}

// followPins prepares the volumes that c adds to a service: its tasks wait for the node of one that is pinned, now or
// later. If another service pins the volume only by default, and c cannot join it there, c gets copies of its own.
func (s *sharing) followPins(snap *store.Snapshot, c *sharer, running *modelv1.TaskTemplate) error {
	for _, m := range c.template.GetContainer().GetMounts() {
		m.WaitForPin = false
		if !featurelevel.IsVolume(m) || m.GetSource() == "" {
			continue
		}
		if old := mountOf(running, m); old != nil {
			m.WaitForPin = old.GetWaitForPin()
			continue
		}
		m.WaitForPin = true
		switch v, isGlobal := reconcile.NamedVolume(snap, c.service, m, 0), servicemode.HasNodeSlots(c.service.GetSpec()); {
		case v == nil:
		case s.isHeldByDefault(v.GetName(), c):
			m.WaitForPin = volumespec.IsSnapshot(m) || s.canShareNode(s.holdersWith(v.GetName(), c, m))
		case isGlobal:
			return refuseGlobalPin(c.name(), v.GetName(), volumeNode(snap, v))
		}
	}
	return nil
}

func refuseGlobalPin(service, volume, node string) error {
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "service %s: volume %s is pinned to node %s, and a global service or job has a task on each node", service, volume, node),
		"use the mode replicated or replicated-job, or another name for the volume; or give each node a copy of its own: ctl volume unpin "+volume)
}

// checkEarlierUsers returns an error if a service would not follow v to another node.
func checkEarlierUsers(snap *store.Snapshot, v *modelv1.Volume) error {
	for svc := range snap.Services() {
		if svc.GetRemoving() || !mayMount(snap, id.Of(svc.GetId()), v.GetName()) {
			continue
		}
		if !reconcile.NewFollower(snap, svc).UsedBeforePin(v) {
			continue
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

// An OwnVolume is the volume of a task on one node, while a volume with its name is pinned to another node.
type OwnVolume struct {
	Pinned *modelv1.Volume
	Tasks  []*store.Task
	// Left means that the successors of the tasks get the pinned volume.
	Left bool
}

// Leaving describes a volume that is left.
func (o OwnVolume) Leaving(snap *store.Snapshot) string {
	return fmt.Sprintf("its next task leaves the data of volume %s on %s, and gets the volume that is pinned to %s",
		o.Pinned.GetName(), display.NodeName(snap.Node(o.Tasks[0].Node)), volumeNode(snap, o.Pinned))
}

// OwnVolumes returns the volumes that tasks of a service use in place of pinned ones. It ignores tasks that have ended.
func OwnVolumes(snap *store.Snapshot, svc *modelv1.Service, tasks []*store.Task) (out []OwnVolume) {
	for _, t := range tasks {
		for _, m := range snap.Revision(t.Service, t.Revision).GetTemplate().GetContainer().GetMounts() {
			v := reconcile.NamedVolume(snap, svc, m, t.Slot)
			if v == nil || t.Terminal() || !reconcile.IsAwayFrom(snap, t, v) {
				continue
			}
			left := volumespec.Pins(svc, m) || !reconcile.HasOwnData(snap, t, v)
			if left && t.Desired > taskstate.Running { // it has its successor, for example on a node that is lost
				continue
			}
			i := slices.IndexFunc(out, func(o OwnVolume) bool { return o.Pinned == v && o.Left == left })
			if i < 0 {
				i, out = len(out), append(out, OwnVolume{Pinned: v, Left: left})
			}
			if !slices.Contains(out[i].Tasks, t) {
				out[i].Tasks = append(out[i].Tasks, t)
			}
		}
	}
	return out
}

// ownVolumeWarnings returns a warning for each service whose tasks do not use the pinned volume with the name.
func ownVolumeWarnings(snap *store.Snapshot, name string) (warnings []string) {
	for svc := range snap.Services() {
		if !mayMount(snap, id.Of(svc.GetId()), name) {
			continue
		}
		for _, o := range OwnVolumes(snap, svc, slices.Collect(snap.TasksByService(id.Of(svc.GetId())))) {
			switch service := svc.GetSpec().GetName(); {
			case o.Pinned.GetName() != name:
			case o.Left:
				warnings = append(warnings, fmt.Sprintf("service %s still runs: %s; see: ctl explain %[1]s", service, o.Leaving(snap)))
			default:
				warnings = append(warnings, fmt.Sprintf("service %s keeps its own volume %s on node %s, and does not use the pinned one; see: ctl explain %s",
					service, name, display.NodeName(snap.Node(o.Tasks[0].Node)), service))
			}
		}
	}
	return warnings
}

// separateVolumeWarnings returns a warning for each pinned volume that the first slot of a service names, but does not get.
func separateVolumeWarnings(snap *store.Snapshot, svc *modelv1.Service) (warnings []string) {
	for _, m := range snap.Revision(id.Of(svc.GetId()), svc.GetTarget()).GetTemplate().GetContainer().GetMounts() {
		v := reconcile.NamedVolume(snap, svc, m, 1)
		if v != nil && !slices.Contains(slotVolumes(snap, svc, reconcile.NewFollower(snap, svc), svc.GetTarget(), 1), v) {
			warnings = append(warnings, fmt.Sprintf("service %s does not get the volume %s that is pinned to node %s, but a separate one on each node",
				svc.GetSpec().GetName(), v.GetName(), volumeNode(snap, v)))
		}
	}
	return warnings
}

// leftPinWarnings returns a warning for each pinned volume whose place in the container a change of the service x gives to another volume.
func leftPinWarnings(before, after *store.Snapshot, x id.ID) (warnings []string) {
	old, next := withTemplate(before, before.Service(x)), withTemplate(after, after.Service(x))
	for _, m := range old.GetTemplate().GetContainer().GetMounts() {
		v := reconcile.NamedVolume(before, old.GetService(), m, 1)
		isReplaced := slices.ContainsFunc(next.GetTemplate().GetContainer().GetMounts(), func(o *modelv1.Mount) bool { return o.GetTarget() == m.GetTarget() })
		if v.GetUsed() && volumespec.Writes(m) && isReplaced && len(mountsInAnySlot(after, next.GetService(), v.GetName())) == 0 {
			warnings = append(warnings, fmt.Sprintf("service %s gets another volume at %s; its data stays in volume %s on node %s",
				old.GetService().GetSpec().GetName(), m.GetTarget(), v.GetName(), volumeNode(before, v)))
		}
	}
	return warnings
}

// runningCopyWarnings returns a warning for each service whose tasks run with another copy of v, and do not stay with it.
func runningCopyWarnings(snap *store.Snapshot, v *modelv1.Volume) (warnings []string) {
	for svc := range snap.Services() {
		if !mayMount(snap, id.Of(svc.GetId()), v.GetName()) {
			continue
		}
		for _, o := range OwnVolumes(snap, svc, slices.Collect(snap.TasksByService(id.Of(svc.GetId())))) {
			if o.Left && o.Pinned == v {
				warnings = append(warnings, fmt.Sprintf("service %s runs with the volume %s on node %s; keep that data with: ctl volume create --opt pin=true --node %s %[2]s",
					svc.GetSpec().GetName(), v.GetName(), display.NodeNameOf(snap, o.Tasks[0].Node), display.NodeRefOf(snap, o.Tasks[0].Node)))
			}
		}
	}
	return warnings
}

// lostPinWarnings returns a warning if services follow the pinned volume with the name. Their mounts do not pin the next one.
func lostPinWarnings(snap *store.Snapshot, name string) []string {
	var services []string
	for svc := range snap.Services() {
		if !svc.GetRemoving() && !slices.Contains(reconcile.AwaitedVolumes(snap, svc), name) && followsPin(snap, svc, name) && !pinsAgain(snap, svc, name) {
			services = append(services, svc.GetSpec().GetName())
		}
	}
	if len(services) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("volume %s: without the option pin, %s will not pin the next volume, so each node gets its own copy; "+
		"restore the data first, then: %s", name, display.ServiceNames(services), phrase.ConfirmPinCommand(name))}
}

// pinsAgain reports whether the next task of a service pins the volume with the name if it has no pin.
func pinsAgain(snap *store.Snapshot, svc *modelv1.Service, name string) bool {
	return slices.ContainsFunc(mountsInAnySlot(snap, svc, name), func(m *modelv1.Mount) bool { return volumespec.Pins(svc, m) })
}

// waitingJobs returns the names of the jobs that wait for the pin of a volume.
func waitingJobs(snap *store.Snapshot, name string) (jobs []string) {
	for svc := range snap.Services() {
		if !svc.GetRemoving() && slices.Contains(reconcile.AwaitedVolumes(snap, svc), name) {
			jobs = append(jobs, svc.GetSpec().GetName())
		}
	}
	return jobs
}

// continuingJobWarnings returns a warning if a new pin ends the wait of jobs. snap does not have the pin yet.
func continuingJobWarnings(snap *store.Snapshot, name string, n *modelv1.Node) []string {
	jobs := waitingJobs(snap, name)
	if len(jobs) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("volume %s: the runs of %s continue with the files on node %s",
		name, display.ServiceNames(jobs), display.NodeName(n))}
}

// waitingJobWarnings returns a warning if jobs will wait for the next pin of a volume.
func waitingJobWarnings(snap *store.Snapshot, name string) []string {
	jobs := waitingJobs(snap, name)
	if len(jobs) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("volume %s: the runs of %s wait for your next pin; restore the data first, then: %s",
		name, display.ServiceNames(jobs), phrase.ConfirmPinCommand(name))}
}

// unpinnedWarnings returns a warning for each unpinned volume that the first slot of a job mounts.
func unpinnedWarnings(snap *store.Snapshot, job *modelv1.Service) (warnings []string) {
	if job.GetSpec().GetReplicatedJob() == nil {
		return nil
	}
	for _, m := range snap.Revision(id.Of(job.GetId()), job.GetTarget()).GetTemplate().GetContainer().GetMounts() {
		name, err := placeholder.VolumeName(m, job, 1)
		if err != nil || snap.UnpinnedAt(name) == 0 {
			continue
		}
		effect := "this job runs, so that it can restore; it needs volume-opt=pin=true to find the node"
		if slices.Contains(reconcile.AwaitedVolumes(snap, job), name) {
			effect = "the runs of this job wait; restore the data first, then: " + phrase.ConfirmPinCommand(name)
		} else if volumespec.Pins(job, m) || snap.VolumeByName(name) != nil {
			effect = "this job runs, so that it can restore"
		}
		warnings = append(warnings, fmt.Sprintf("service %s: volume %s was unpinned, and can be empty: %s", job.GetSpec().GetName(), name, effect))
	}
	return warnings
}

// runningUserWarnings returns a warning if a ready node runs a task with v. An operator can have repeated the command for a lost node.
func runningUserWarnings(snap *store.Snapshot, v *modelv1.Volume) []string {
	node := id.Of(v.GetNode())
	if snap.Node(node).GetStatus().GetState() != modelv1.NodeState_NODE_STATE_READY {
		return nil
	}
	for t := range snap.TasksByNode(node) {
		if t.HoldsReplica() && slices.Contains(t.Volumes, id.Of(v.GetId())) {
			when := ""
			if jobs := waitingJobs(snap, v.GetName()); len(jobs) > 0 {
				when = "jobs continue with the next pin, so restore missing data first, then "
			}
			return []string{fmt.Sprintf("volume %s: its node is ready, and task %s uses it; %sundo this with: ctl volume create --opt pin=true --node %s %[1]s",
				v.GetName(), display.TaskName(snap, t), when, display.NodeRefOf(snap, node))}
		}
	}
	return nil
}

// NeededBy returns the pinned volumes that a task without a node needs, if they exist.
func NeededBy(snap *store.Snapshot, t *store.Task) []*modelv1.Volume {
	svc := snap.Service(t.Service)
	return slotVolumes(snap, svc, reconcile.NewFollower(snap, svc), t.Revision, t.Slot)
}

// slotVolumes returns the pinned volumes that a new task of a revision needs in a slot, if they exist.
func slotVolumes(snap *store.Snapshot, svc *modelv1.Service, follower *reconcile.Follower, number, slot uint64) (out []*modelv1.Volume) {
	for _, m := range snap.Revision(id.Of(svc.GetId()), number).GetTemplate().GetContainer().GetMounts() {
		if v := reconcile.NamedVolume(snap, svc, m, slot); v != nil && volumespec.IsPinned(m) {
			out = append(out, v)
		}
	}
	return append(out, follower.Volumes(number, slot)...)
}

// followsPin reports whether new tasks in a slot of the service follow the pinned volume with the name, without the
// option pin.
func followsPin(snap *store.Snapshot, svc *modelv1.Service, name string) bool {
	if !mayMount(snap, id.Of(svc.GetId()), name) {
		return false
	}
	follower, slots := reconcile.NewFollower(snap, svc), slices.Collect(lookup.Slots(snap, svc))
	// Needs also counts the gaps, but is much cheaper for a service with other volumes.
	return follower.Needs(name, slices.Max(slots)) && slices.ContainsFunc(slots, func(slot uint64) bool {
		return slices.ContainsFunc(follower.Volumes(svc.GetTarget(), slot), func(v *modelv1.Volume) bool { return v.GetName() == name })
	})
}
