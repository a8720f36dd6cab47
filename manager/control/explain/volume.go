package explain

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/volumes"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// ownVolumes adds the volumes that tasks of a service use in place of pinned ones.
func (e *explainer) ownVolumes(svc *modelv1.Service, tasks []*store.Task) {
	name := svc.GetSpec().GetName()
	for _, o := range volumes.OwnVolumes(e.snap, svc, tasks) {
		if o.Left {
			volume, node := o.Pinned.GetName(), e.nodeRef(o.Tasks[0].Node)
			e.add(rankDegraded, name+": "+o.Leaving(e.snap), "ctl volume unpin "+volume, append(e.places(o.Tasks),
				fmt.Sprintf(`to keep that data, end the pin and run "ctl volume create --opt pin=true --node %s %s"; to leave it, restart the service`, node, volume))...)
			continue
		}
		text := fmt.Sprintf("%s: it has its own volume %s, and does not use the one that is pinned to %s", name, o.Pinned.GetName(), e.nodeName(id.Of(o.Pinned.GetNode())))
		command, evidence := "ctl volume ls", e.places(o.Tasks)
		if svc.GetSpec().GetReplicated() != nil {
			command = "ctl service scale " + name + "=0"
			evidence = append(evidence, "to use the pinned volume, scale the service to 0 and up again; its own data stays on its node")
		}
		e.add(rankNoted, text, command, evidence...)
	}
}

// leftData adds the local volumes that the slots of tasks have left on other nodes.
func (e *explainer) leftData(tasks []*store.Task) {
	type place struct {
		volume string
		node   id.ID
	}
	var all []place
	users := make(map[place][]*store.Task)
	for _, t := range tasks {
		if left, _ := reconcile.LeftData(e.snap, t); !left.Node.IsZero() {
			at := place{left.Volume, left.Node}
			if users[at] = append(users[at], t); len(users[at]) == 1 {
				all = append(all, at)
			}
		}
	}
	for _, at := range all {
		text := fmt.Sprintf("%s: earlier data of volume %s is on %s", display.TaskNames(e.snap, users[at]), at.volume, e.nodeName(at.node))
		cause := "each node has its own data in a volume without a pin, in " + defaultVolumesDir + at.volume + "/_data"
		e.add(rankNoted, text, "ctl volume ls --size", append(e.places(users[at]), cause)...)
	}
}

// awaitedRemoval completes the reason of a task that waits because one of its volumes is being removed. It reports
// whether that is so.
func (e *explainer) awaitedRemoval(t *store.Task, r *reason) bool {
	for _, v := range volumes.NeededBy(e.snap, t) {
		if !v.GetRemoving() {
			continue
		}
		node := e.nodeName(id.Of(v.GetNode()))
		r.evidence = []string{fmt.Sprintf("ctl volume rm %s has not finished; within a minute after %s answers, the task starts: with the data if the node still has it, or else with an empty volume", v.GetName(), node)}
		if e.snap.Node(id.Of(v.GetNode())) == nil {
			r.command, r.evidence = "ctl volume unpin "+v.GetName(), []string{"its node was removed from the swarm"}
		} else {
			r.command = "ctl explain " + e.nodeRef(id.Of(v.GetNode()))
		}
		return true
	}
	return false
}

// volumeRemedy completes the reason of a task if the node of its volume is down, violates a constraint, or has lost the data.
func (e *explainer) volumeRemedy(t *store.Task, refusals []reconcile.Refusal, r *reason) {
	svc, needed := e.snap.Service(t.Service), volumes.NeededBy(e.snap, t)
	e.splitVolumes(needed, r)
	if data := reconcile.DataWithoutPin(e.snap, t.Service, t.Revision, t.Slot); len(needed) == 0 && !data.Node.IsZero() {
		r.evidence = append(r.evidence, fmt.Sprintf("the replica waits for the node with its data; if volume %s is only a cache, add the volume option pin=false", data.Volume),
			"if the node is lost for good, start without that data: ctl node rm --force "+e.nodeRef(data.Node))
	}
	for _, v := range needed {
		i := slices.IndexFunc(refusals, func(f reconcile.Refusal) bool { return f.Node == id.Of(v.GetNode()) })
		if i < 0 {
			continue
		}
		if n, command := volumes.Rejoined(e.snap, v); n != nil {
			r.command = command
			r.evidence = append(r.evidence, fmt.Sprintf("the ready node %s has the same host name and has volume %s: the host has probably joined again", id.Of(n.GetId()).Short(), v.GetName()))
			return
		}
		node := e.snap.Node(refusals[i].Node)
		if node.GetStatus().GetState() == modelv1.NodeState_NODE_STATE_DOWN { // neither a changed constraint nor a move reaches its data
			r.command, r.evidence = "ctl explain "+e.nodeRef(refusals[i].Node), append(r.evidence, e.restoreHint(v.GetName())...)
			return
		}
		listed := node.GetDescription().GetVolumes()[v.GetName()]
		if command, hint := volumes.Conflict(e.snap, svc, t.Revision, v); command != "" {
			r.command = cmp.Or(e.labelCommand(refusals), command)
			r.evidence = append(r.evidence, hint)
			return
		}
		if refusals[i].Cause == schedule.OtherVolume && v.GetUsed() && !bytes.Equal(listed, v.GetId()) {
			path := defaultVolumesDir + v.GetName()
			r.command, r.evidence = "ls -A "+path+"/_data", []string{
				fmt.Sprintf("%s expects the data in %s, or in the same place of another state directory: mount its disk, or put the files back", refusals[i].Name, path),
				"the task starts by itself when the data is back",
				"to give up the data and start with an empty volume: ctl volume unpin " + v.GetName(),
				nodefault.OnHostNote,
			}
			r.evidence = slices.Insert(r.evidence, 2, e.restoreHint(v.GetName())...)
			return
		}
		if refusals[i].Cause == schedule.OtherVolume && v.GetOlder() {
			e.olderData(v, r)
			return
		}
	}
}

// defaultVolumesDir is where a node with the default state directory has its volumes.
const defaultVolumesDir = "/var/lib/skep/volumes/"
