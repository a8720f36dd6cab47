package clustervolumes

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/clustervolume"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// An Obstacle is a wait of a volume, in words.
type Obstacle struct {
	Cause  clustervolume.Cause
	Action clustervolume.Action
	// Nodes are those for which the volume waits.
	Nodes []id.ID
	// Text continues "volume NAME", for example "is attached to dev02, which is down for 3 minutes".
	Text string
	// Next is one command, after its condition if it has one. Otherwise is a second way out, or "".
	Next, Otherwise string
}

// IsFault distinguishes faults and lost nodes from the steps of normal work.
func (o Obstacle) IsFault() bool { return o.Cause <= clustervolume.Failover }

// hiddenFault replaces the text of a driver for teams. That text can quote servers, options and their passwords.
const hiddenFault = "a call of its driver fails or hangs"

// Obstacles returns all that a volume waits for, first what needs an operator. The words name no object that snap hides from a team.
func Obstacles(snap *store.Snapshot, v *modelv1.ClusterVolume) (all []Obstacle) {
	words := wording{snap, v, v.GetSpec().GetName(), v.GetSpec().GetDriver()}
	for _, w := range clustervolume.Waits(snap.Whole(), v) {
		o := Obstacle{Cause: w.Cause, Action: w.Action, Nodes: w.Silent, Otherwise: words.withoutDriver(w)}
		if !w.Node.IsZero() {
			o.Nodes = []id.ID{w.Node}
		}
		if snap.IsForTeams() {
			w.Fault = hiddenFault
		}
		if o.Text, o.Next = words.describe(w); snap.IsForTeams() && len(w.Tasks) == 0 {
			o.Next, o.Otherwise = askAdmin(words.name), ""
		}
		all = append(all, o)
	}
	return all
}

// keepers includes the tasks that snap hides from a team.
func keepers(snap *store.Snapshot, v *modelv1.ClusterVolume, a *modelv1.VolumeAttachment) []*store.Task {
	return clustervolume.Keepers(snap.Whole(), v, a)
}

// visible returns the tasks that snap does not hide.
func visible(snap *store.Snapshot, tasks []*store.Task) []*store.Task {
	return slices.DeleteFunc(slices.Clone(tasks), func(t *store.Task) bool { return snap.Task(t.ID) == nil })
}

// wording words the waits of one volume.
type wording struct {
	snap         *store.Snapshot
	volume       *modelv1.ClusterVolume
	name, driver string
}

func (wd wording) describe(w clustervolume.Wait) (text, next string) {
	node, ref := display.NodeNameOf(wd.snap, w.Node), display.NodeRefOf(wd.snap, w.Node)
	switch w.Cause {
	case clustervolume.Unverified:
		return "can be attached to a node that has not reported since the restore: " + listNodes(wd.snap, w.Silent, display.NodeNameOf), detachStep(wd.snap, wd.name, w.Silent...)
	case clustervolume.LostNode:
		return "is attached to " + wd.lost(w.Node), detachStep(wd.snap, wd.name, w.Node)
	case clustervolume.Failover:
		return "is attached to " + wd.lost(w.Node) + "; it fails over when the containers there have surely ended", detachStep(wd.snap, wd.name, w.Node)
	case clustervolume.NoController:
		return fmt.Sprintf("cannot be %s, because no controller of driver %s runs", outcome(w.Action, node), wd.driver), wd.command(controllerRole, "ctl explain ")
	case clustervolume.DriverFault:
		return fmt.Sprintf("cannot be %s: %s", outcome(w.Action, node), w.Fault), wd.afterFault(w)
	case clustervolume.DriverCall:
		return fmt.Sprintf("is being %s by driver %s", outcome(w.Action, node), wd.driver), wd.command(controllerRole, logsCommand)
	case clustervolume.NodeFault:
		return fmt.Sprintf("has a fault on %s: %s", node, w.Fault), wd.command(nodeRole, logsCommand)
	case clustervolume.NoNodePlugin:
		return fmt.Sprintf("cannot be attached to %s, where no node plugin of driver %s has answered", node, wd.driver), wd.command(nodeRole, "ctl explain ")
	case clustervolume.NoTopology:
		if w.Node.IsZero() {
			node = "a node"
		}
		return fmt.Sprintf("cannot be created until the node plugin of driver %s has reported the topology of %s", wd.driver, node), wd.command(nodeRole, "ctl explain ")
	case clustervolume.InUse:
		return fmt.Sprintf("is needed on another node, and in use on %s by %s", node, wd.tasks(w.Tasks)), freeingStep(wd.snap, wd.name, w.Tasks)
	case clustervolume.StoppingTask:
		return fmt.Sprintf("stays on %s until the end of %s", node, wd.tasks(w.Tasks)), "ctl node ps " + ref
	case clustervolume.NodeConfirmation:
		return "waits until " + node + " confirms that it is not mounted there", wd.command(nodeRole, logsCommand)
	case clustervolume.NodeExpansion:
		return "has grown, and its file system grows when a task has mounted it", inspectCommand(wd.name)
	}
	return "is not ready", inspectCommand(wd.name)
}

// afterFault returns the next step after a failed call of the controller.
func (wd wording) afterFault(w clustervolume.Wait) string {
	if w.Action == clustervolume.Adopt && strings.Contains(w.Fault, "NotFound") {
		return "if the handle is wrong and no service mounts the volume, ctl volume rm --keep-data " + wd.name
	}
	return wd.command(controllerRole, logsCommand)
}

// withoutDriver returns the way out of a call that never succeeds, or "".
func (wd wording) withoutDriver(w clustervolume.Wait) string {
	if w.Cause == clustervolume.DriverCall {
		return ""
	}
	switch w.Action {
	case clustervolume.Unpublish, clustervolume.UnpublishAll:
		return "if you have detached it in the storage system: ctl volume detach --force " + wd.name
	case clustervolume.Expand:
		return fmt.Sprintf("to take the growth back: ctl volume update --required-bytes %d %s", wd.volume.GetInfo().GetFulfilledBytes(), wd.name)
	case clustervolume.Create, clustervolume.Adopt, clustervolume.Delete:
		return "to remove it without the driver, when no service mounts it: ctl volume rm --keep-data " + wd.name
	}
	return ""
}

// outcome returns what an action makes of a volume, for example "attached to dev02".
func outcome(a clustervolume.Action, node string) string {
	return map[clustervolume.Action]string{
		clustervolume.Create: "created", clustervolume.Adopt: "adopted", clustervolume.Expand: "grown", clustervolume.Delete: "deleted",
		clustervolume.Publish: "attached to " + node, clustervolume.Unpublish: "detached from " + node, clustervolume.UnpublishAll: "detached from all nodes",
	}[a]
}

func (wd wording) lost(node id.ID) string {
	n, name := wd.snap.Node(node), display.NodeNameOf(wd.snap, node)
	switch since := n.GetStatus().GetLostSince(); {
	case n == nil:
		return "the removed node " + name
	case since != 0:
		return name + ", which is down for " + display.Duration(wd.snap.Now().Sub(time.Unix(0, since)))
	}
	return name + ", which is down"
}

func (wd wording) tasks(all []*store.Task) string {
	return cmp.Or(display.TaskNames(wd.snap, visible(wd.snap, all)), "a task without a team")
}

const logsCommand = "ctl service logs --tail 20 "

// command completes a command with the service that has a role, or returns the one that creates this service.
func (wd wording) command(r role, prefix string) string {
	if svc := r.service(wd.snap, wd.driver); svc != nil {
		return prefix + svc.GetSpec().GetName()
	}
	return r.createCommand(wd.driver)
}

// NodePluginStep returns the next step for a task that finds no node with a working plugin for v.
func NodePluginStep(snap *store.Snapshot, v *modelv1.ClusterVolume) string {
	if snap.IsForTeams() {
		return askAdmin(v.GetSpec().GetName())
	}
	return wording{snap: snap, driver: v.GetSpec().GetDriver()}.command(nodeRole, "ctl explain ")
}

// OtherUserStep returns the command that frees a single volume from the tasks of other services, or "" if it has none.
func OtherUserStep(snap *store.Snapshot, v *modelv1.ClusterVolume, service id.ID) string {
	others := slices.DeleteFunc(slices.Collect(snap.Whole().TasksByClusterVolume(id.Of(v.GetId()))), func(t *store.Task) bool {
		return t.Service == service || !t.HoldsReplica()
	})
	if len(others) == 0 || !volumespec.IsSingle(v) {
		return ""
	}
	return freeingStep(snap, v.GetSpec().GetName(), others)
}

func inspectCommand(volume string) string { return "ctl volume inspect --pretty " + volume }

func askAdmin(volume string) string { return "an admin sees more with " + inspectCommand(volume) }

// detachStep uses the refs of nodes, because a worker chooses its name and users copy the line.
func detachStep(snap *store.Snapshot, volume string, nodes ...id.ID) string {
	verb := "is"
	if len(nodes) > 1 {
		verb = "are"
	}
	return fmt.Sprintf("when %s %s switched off, ctl volume detach %s", listNodes(snap, nodes, lostNodeRef), verb, volume)
}

// lostNodeRef adds the id if a node that is not lost has the same name, as after a restore on the same host.
func lostNodeRef(snap *store.Snapshot, node id.ID) string {
	name, ref := display.NodeNameOf(snap, node), display.NodeRefOf(snap, node)
	for n := range snap.Nodes() {
		if id.Of(n.GetId()) != node && !clustervolume.IsLost(n) && display.NodeName(n) == name {
			return ref + " (the former node " + node.Short() + ")"
		}
	}
	return ref
}

func listNodes(snap *store.Snapshot, nodes []id.ID, name func(*store.Snapshot, id.ID) string) string {
	var names []string
	for _, x := range nodes[:min(len(nodes), display.MaxNames)] {
		names = append(names, name(snap, x))
	}
	if slices.Sort(names); len(nodes) > len(names) {
		return fmt.Sprintf("%s and %d more", strings.Join(names, ", "), len(nodes)-len(names))
	}
	return strings.Join(names, ", ")
}

// freeingStep returns the command that ends the first of the tasks that keep an attachment.
func freeingStep(snap *store.Snapshot, volume string, tasks []*store.Task) string {
	own := visible(snap, tasks)
	switch {
	case len(tasks) == 0:
		return inspectCommand(volume)
	case len(own) == 0:
		return askAdmin(volume)
	}
	switch spec := snap.Service(own[0].Service).GetSpec(); {
	case spec.GetReplicated() != nil:
		var scales []string
		for _, t := range own {
			if user := snap.Service(t.Service).GetSpec(); user.GetReplicated() != nil {
				scales = append(scales, user.GetName()+"=0")
			}
		}
		slices.Sort(scales)
		return "to free it, ctl service scale " + strings.Join(slices.Compact(scales), " ")
	case servicemode.IsJob(spec):
		return "to see when its job ends, ctl service ps " + spec.GetName()
	default:
		return "to free it, ctl service rm " + spec.GetName()
	}
}
