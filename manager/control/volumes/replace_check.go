package volumes

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/control/teams"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxReplaced limits the volumes and the hosts in a request of ReplaceVolumes. One with more is refused.
const maxReplaced = 100

// A wording has the texts in which the refusals of a restore differ from those of the choice of a copy.
type wording struct {
	// operation begins each error. The others are parts of hints.
	operation, beforeScaling, underOtherName, elsewhere string
}

var (
	ofRestore = wording{
		operation:      "restore volume",
		beforeScaling:  "unless its host has just failed, its data is not lost; to go back to the backup anyway, first run",
		underOtherName: "restore it with --as NAME",
		elsewhere:      "restore to another node or with --as NAME",
	}
	ofChoice = wording{
		operation: "choose the copy of volume", beforeScaling: "first run", underOtherName: "use the copy under another name", elsewhere: "choose another copy",
	}
)

func (w wording) refuse(name, hint, format string, args ...any) error {
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "%s %s: %s", w.operation, name, fmt.Sprintf(format, args...)), hint)
}

// resolve validates the request, and finds its nodes.
func (r *replacement) resolve(ctx context.Context, snap *store.Snapshot) (err error) {
	if n := len(r.msg.GetSources()); n == 0 || max(n, len(r.msg.GetHostsOff())) > maxReplaced {
		return rpc.Errorf(errdefs.ErrInvalidArgument, "want 1 to %d volumes, and at most as many hosts that are off", maxReplaced)
	}
	r.names = slices.Sorted(maps.Keys(r.msg.GetSources()))
	if err := cmp.Or(r.checkVolumes(), r.checkNames(snap)); err != nil {
		return err
	}
	if r.node, err = lookup.LiveNode(ctx, snap, r.cfg.Self, r.msg.GetNode()); err != nil {
		return err
	}
	r.off, err = r.findHosts(ctx, snap, r.msg.GetHostsOff())
	return err
}

// findHosts returns the nodes to which refs refer. A name means all its nodes, because a new host can have that of a lost one.
func (s *Server) findHosts(ctx context.Context, snap *store.Snapshot, refs []string) (map[id.ID]bool, error) {
	found, names := make(map[id.ID]bool), make(map[string]bool)
	for n := range snap.Nodes() {
		if name := display.NodeName(n); slices.Contains(refs, name) {
			found[id.Of(n.GetId())], names[name] = true, true
		}
	}
	for _, ref := range refs {
		if names[ref] {
			continue
		}
		n, err := lookup.Node(ctx, snap, s.cfg.Self, ref)
		if err != nil {
			return nil, err
		}
		found[id.Of(n.GetId())] = true
	}
	return found, nil
}

// checkNames returns an error for a name that is invalid, occurs twice, or is not open to the caller.
func (r *replacement) checkNames(snap *store.Snapshot) error {
	seen := make(map[string]bool)
	for _, name := range r.names {
		source := r.msg.GetSources()[name]
		all := []string{name, source, r.keptName(snap, name)}
		if r.isChoice {
			all = slices.Compact(all)
		}
		for _, one := range all {
			if err := checkNotCluster(snap, "replace", one, r.underOtherName+", and copy its files in a job"); err != nil {
				return err
			}
			switch err := volumespec.ValidateName(one); {
			case err != nil:
				return rpc.Errorf(errdefs.ErrInvalidArgument, "%v", err)
			case seen[one]:
				return rpc.Errorf(errdefs.ErrInvalidArgument, "restore volumes: the name %s occurs twice", one)
			case !snap.InScope(one):
				return teams.CheckName(snap, "volume", one)
			}
			seen[one] = true
		}
		if snap.IsForTeams() && snap.TeamOf(source) != snap.TeamOf(name) {
			return rpc.Refuse(rpc.Errorf(errdefs.ErrPermissionDenied, "%s %s: volume %s belongs to another team", r.operation, name, source), "choose a name of the same team")
		}
	}
	return nil
}

// checkNew returns an error if the request allows only new names, and a node that answers has a volume with one of them.
func (r *replacement) checkNew(ctx context.Context, snap *store.Snapshot, names []string) error {
	if !r.msg.GetOnlyNew() {
		return nil
	}
	if found, _ := r.volumesOf(ctx, snap, slices.Collect(snap.Nodes()), &dispatchv1.ListVolumesRequest{Names: names}); len(found) > 0 {
		return refuseExisting(found[0].GetVolume().GetName(), found[0].GetNodeName())
	}
	return nil
}

func refuseExisting(name, node string) error {
	return rpc.Refuse(rpc.Errorf(errdefs.ErrAlreadyExists, "volume %s already exists on node %s", name, node), "choose another name")
}

// check returns an error if the sources cannot get these names now.
func (r *replacement) check(snap *store.Snapshot, names []string) error {
	if lookup.IsDown(r.node) {
		return r.refuse(names[0], r.elsewhere, "node %s is down", display.NodeName(r.node))
	}
	for _, name := range names {
		if err := cmp.Or(checkTeamNode(snap, name, r.node), r.checkReplaced(snap, name), r.checkSource(snap, name)); err != nil {
			return err
		}
	}
	return r.checkUsers(snap, names)
}

// checkReplaced returns an error if the pinned volume with the name must stay. It need not exist.
func (r *replacement) checkReplaced(snap *store.Snapshot, name string) error {
	switch v := snap.VolumeByName(name); {
	case v == nil:
	case r.msg.GetOnlyNew():
		return refuseExisting(name, volumeNode(snap, v))
	case store.IsMoving(v, snap.Now()):
		return refuseMoving(snap, v)
	case !bytes.Equal(v.GetNode(), r.node.GetId()): // an unfinished request to that node cannot reach the new data
	case v.GetRemoving():
		return r.refuse(name, "try again in a minute", "it is being removed")
	case store.AwaitsRename(v):
		return r.refuse(name, "try again in a minute, or give that one up: ctl volume unpin "+name, "its node has not finished an earlier replacement")
	}
	return nil
}

// checkSource returns an error unless the source of a name has data on the node.
func (r *replacement) checkSource(snap *store.Snapshot, name string) error {
	source := r.msg.GetSources()[name]
	switch v := snap.VolumeByName(source); {
	case r.msg.GetDryRun():
	case r.isChoice:
		return r.checkChosen(snap, name)
	case v == nil:
		return rpc.Refuse(rpc.Errorf(errdefs.ErrNotFound, "volume %s not found among the pinned volumes", source), `"ctl volume ls" lists them`)
	case !bytes.Equal(v.GetNode(), r.node.GetId()):
		return r.refuse(name, "use --to "+display.NodeRefOf(snap, id.Of(v.GetNode())), "volume %s is on node %s", source, volumeNode(snap, v))
	case store.IsMoving(v, snap.Now()):
		return refuseMoving(snap, v)
	case !v.GetUsed(), v.GetRemoving(), store.AwaitsRename(v):
		return r.refuse(name, "see: ctl volume inspect "+source, "volume %s has no data yet, or is being removed", source)
	}
	return nil
}

// warnings names the services that will not start with the volumes by themselves.
func (r *replacement) warnings(snap *store.Snapshot) (warnings []string) {
	for _, name := range r.names {
		for svc, m := range mountsOf(snap, name) {
			service := svc.GetSpec().GetName()
			if c := constraintAgainst(snap, svc, svc.GetTarget(), &modelv1.Volume{Node: r.node.GetId()}); c != "" {
				warnings = append(warnings, fmt.Sprintf("service %s cannot run on node %s, which does not satisfy the constraint %s; remove it with: %s",
					service, display.NodeName(r.node), c, constraintRemoval(snap, service, c)))
			}
			if lookup.SlotCount(svc) == 0 {
				warnings = append(warnings, r.startAdvice(snap, svc, m))
			}
		}
	}
	slices.Sort(warnings)
	return firstOf(slices.Compact(warnings))
}

// startAdvice tells how to start a service with 0 replicas. It does not advise that while the mount m has volumes of other slots that
// are not replaced: a member of a database cluster would copy their data over the restored data.
func (r *replacement) startAdvice(snap *store.Snapshot, svc *modelv1.Service, m *modelv1.Mount) string {
	pattern, _ := placeholder.VolumeName(m, svc, anySlot) // mountsOf has matched it
	var others []string
	for v := range snap.Volumes() {
		if matchesVolume(pattern, v.GetName(), id.ID{}) && !v.GetRemoving() && !slices.Contains(r.names, v.GetName()) {
			others = append(others, v.GetName())
		}
	}
	if len(others) == 0 {
		return fmt.Sprintf("service %s has 0 replicas; start it afterwards with: ctl service scale %[1]s=REPLICAS", svc.GetSpec().GetName())
	}
	slices.Sort(others)
	return fmt.Sprintf("service %s has 0 replicas, and this command does not change the volumes of its other slots: %s; "+
		"if the replicas copy data from each other, restore or empty those volumes before you start the service", svc.GetSpec().GetName(), strings.Join(firstOf(others), ", "))
}

// mountsOf walks the services that would follow a pin of the name in some slot, each with its mount.
func mountsOf(snap *store.Snapshot, name string) iter.Seq2[*modelv1.Service, *modelv1.Mount] {
	return func(yield func(*modelv1.Service, *modelv1.Mount) bool) {
		for svc := range snap.Services() {
			for _, m := range mountsInAnySlot(snap, svc, name) {
				if !yield(svc, m) {
					return
				}
			}
		}
	}
}

// mountsInAnySlot returns the mounts with which a service would follow a pin of the name, also in a slot that it does not have now.
func mountsInAnySlot(snap *store.Snapshot, svc *modelv1.Service, name string) (mounts []*modelv1.Mount) {
	if servicemode.HasNodeSlots(svc.GetSpec()) || !mayMount(snap, id.Of(svc.GetId()), name) {
		return nil
	}
	for _, m := range withTemplate(snap, svc).GetTemplate().GetContainer().GetMounts() {
		pattern, _ := placeholder.VolumeName(m, svc, anySlot) // a name with the node or the task stays empty
		if featurelevel.IsVolume(m) && matchesVolume(pattern, name, id.ID{}) {
			mounts = append(mounts, m)
		}
	}
	return mounts
}

// checkNotReplaced returns an error if a replacement has separated the data x from the name under which a request has found it.
func checkNotReplaced(snap *store.Snapshot, x id.ID, name string) error {
	data, named := snap.Volume(x), snap.VolumeByName(name)
	if data == named || cmp.Or(data, named).GetReplacement() == nil {
		return nil
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "another command has replaced volume %s in the meantime", name), "see: ctl volume ls")
}
