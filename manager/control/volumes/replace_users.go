package volumes

import (
	"cmp"
	"errors"
	"iter"
	"slices"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// checkUsers returns an error if a task may use one of the volumes or their sources. It is a stoppingTaskError if all such
// tasks end without an operator. A dry run ignores those, and the tasks that fill the sources.
func (r *replacement) checkUsers(snap *store.Snapshot, names []string) (awaited error) {
	used := slices.Clone(names)
	for _, name := range names {
		if err := r.checkServices(snap, name); err != nil {
			return err
		}
		if !r.msg.GetDryRun() {
			used = append(used, r.msg.GetSources()[name])
		}
	}
	for t := range snap.Whole().Tasks() {
		for name, m := range liveMounts(snap.Whole(), t, used) {
			if !slices.Contains(names, name) && t.Node != id.Of(r.node.GetId()) { // another node has its own volume with the name of a source
				continue
			}
			err := r.checkUser(snap, t, name, m)
			if _, waits := errors.AsType[stoppingTaskError](err); err != nil && !waits {
				return err
			}
			awaited = cmp.Or(awaited, err)
		}
	}
	if r.msg.GetDryRun() {
		return nil
	}
	// Only the node knows the tasks of a volume whose name depends on the task.
	if awaited == nil && slices.ContainsFunc(r.chosen.GetTasks(), func(task []byte) bool { return isLive(snap.Whole(), task) }) {
		return r.refuse(names[0], "stop the service that \"ctl volume ls\" shows for it", "volume %s is in use by a task", r.chosen.GetName())
	}
	return awaited
}

// liveMounts walks the mounts of t that have one of the names, unless t has ended or has no node.
func liveMounts(snap *store.Snapshot, t *store.Task, names []string) iter.Seq2[string, *modelv1.Mount] {
	return func(yield func(string, *modelv1.Mount) bool) {
		if t.Terminal() || snap.Node(t.Node) == nil {
			return
		}
		for _, m := range snap.Revision(t.Service, t.Revision).GetTemplate().GetContainer().GetMounts() {
			name, _ := placeholder.VolumeNameOn(m, snap.Service(t.Service), t.Slot, snap.Node(t.Node)) // a name with the task stays empty
			if featurelevel.IsVolume(m) && slices.Contains(names, name) && !yield(name, m) {
				return
			}
		}
	}
}

// checkUser returns an error if t, whose mount m has the volume with the name, prevents or delays the replacement.
func (r *replacement) checkUser(snap *store.Snapshot, t *store.Task, name string, m *modelv1.Mount) error {
	ends, hidden := isMeantToStop(snap.Whole(), t) || volumespec.IsSnapshot(m), snap.Task(t.ID) == nil
	onTarget := t.Node == id.Of(r.node.GetId())
	switch {
	case t.Slot == 0 && !onTarget: // a global service has a volume of its own on each node
		return nil
	case !onTarget && isSilent(snap, snap.Node(t.Node)):
		return r.checkSilentUser(snap.Whole(), t, name, m)
	case hidden && ends:
		return stoppingTaskError("a task outside of the team to end")
	case hidden:
		return r.refuse(name, "ask an admin to stop it", "a service outside of the team uses it")
	case ends:
		return awaitTask(snap, t)
	case t.Slot == 0:
		return r.refuse(name, r.elsewhere, "the global service %s uses it on node %s",
			snap.Service(t.Service).GetSpec().GetName(), display.NodeName(r.node))
	}
	service := snap.Service(t.Service).GetSpec().GetName()
	return r.refuse(name, r.beforeScaling+": ctl service scale "+service+"=0",
		"it is in use by task %s of service %s on node %s, which is ready", t.ID.Short(), service, display.NodeName(snap.Node(t.Node)))
}

// checkSilentUser is checkUser for a task whose node does not report. Its error names neither the task nor its service.
func (r *replacement) checkSilentUser(snap *store.Snapshot, t *store.Task, name string, m *modelv1.Mount) error {
	mayWrite := !m.GetReadOnly() && !t.Held() && !snap.Service(t.Service).GetSpec().GetExclusive()
	switch n := snap.Node(t.Node); {
	case mayWrite && !r.isOff(snap, n):
		return r.refuseSilent(name, n)
	case t.HoldsReplica() && !lookup.IsDown(n): // the node could return, and the task continue with the former data
		return stoppingTaskError("node " + display.NodeName(n) + " to answer or to count as down")
	}
	return nil
}

// checkServices returns an error if a service could not use the restored volume, or may use the former one with a task that
// a restored state lacks.
func (r *replacement) checkServices(snap *store.Snapshot, name string) error {
	n := snap.Node(id.Of(snap.VolumeByName(name).GetNode()))
	unreported := n != nil && snap.AwaitsVolumes(n) && !r.isOff(snap, n)
	for svc, m := range mountsOf(snap.Whole(), name) {
		switch {
		case len(volumespec.DriverOptions(m)) > 0 && r.msg.GetSources()[name] != name:
			return r.refuse(name, r.underOtherName+", and copy the files", "a service mounts it with the options of another file system")
		case keepsOwnVolume(snap.Whole(), svc, name):
			return r.refuseOwnVolume(snap, name, svc)
		case unreported && !m.GetReadOnly() && !svc.GetSpec().GetExclusive():
			return r.refuseSilent(name, n)
		}
	}
	return nil
}

// isMounted reports whether a service of any team mounts a volume with the name, in any slot.
func isMounted(snap *store.Snapshot, name string) bool {
	for range mountsOf(snap.Whole(), name) {
		return true
	}
	return false
}

// keepsOwnVolume reports whether a service stays away from the pinned volume with the name, because it has other data.
func keepsOwnVolume(snap *store.Snapshot, svc *modelv1.Service, name string) bool {
	v := snap.VolumeByName(name)
	return v != nil && reconcile.NewFollower(snap, svc).HasOwnVolume(v) && !needsPinned(snap, svc, name)
}

func (w wording) refuseOwnVolume(snap *store.Snapshot, name string, svc *modelv1.Service) error {
	user := "a service outside of the team"
	if snap.Service(id.Of(svc.GetId())) != nil {
		user = "service " + svc.GetSpec().GetName()
	}
	return w.refuse(name, w.underOtherName+", or give that service a volume with another name",
		"%s has its own data with this name on another node, and would get the new data instead", user)
}

// isSilent reports whether the managers cannot know what n runs. It is true for nil.
func isSilent(snap *store.Snapshot, n *modelv1.Node) bool {
	return !lookup.IsReady(n) || snap.AwaitsVolumes(n)
}

// isOff reports whether the caller or the node itself has stated that n runs no containers.
func (r *replacement) isOff(snap *store.Snapshot, n *modelv1.Node) bool {
	return r.off[id.Of(n.GetId())] || hasLeft(n) && !snap.AwaitsVolumes(n)
}

func (w wording) refuseSilent(name string, n *modelv1.Node) error {
	return w.refuse(name, "switch the host off, then repeat the command with --host-is-off "+display.NodeRef(n),
		"node %s does not answer, and may still run a task that writes to the former data", display.NodeName(n))
}
