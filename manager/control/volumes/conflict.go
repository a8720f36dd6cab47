package volumes

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/constraint"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/servicespec"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/reconcile"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxCheckedSlots limits the slots whose volumes pinWarnings checks. "ctl explain" names the conflicts of the others.
const maxCheckedSlots = 1000

// pinWarnings returns a warning for each of the first pinned volumes of a service whose node violates a constraint.
// It is no error, because the labels of the node can change, and the volume can move.
func pinWarnings(snap *store.Snapshot, svc *modelv1.Service) (warnings []string) {
	revision, name := snap.Revision(id.Of(svc.GetId()), svc.GetTarget()), svc.GetSpec().GetName()
	if len(revision.GetTemplate().GetPlacement().GetConstraints()) == 0 && snap.TeamOf(name) == nil {
		return nil
	}
	for _, v := range serviceVolumes(snap, svc) {
		if c := constraintAgainst(snap, svc, svc.GetTarget(), v); c != "" && len(warnings) < maxListed {
			warnings = append(warnings, fmt.Sprintf("service %s: volume %s is pinned to node %s, which does not satisfy the constraint %s, so no task can run with the volume; "+
				"remove the constraint: %s; %s", name, v.GetName(), volumeNode(snap, v), c, constraintRemoval(snap, name, c), moveHint(snap, svc, v)))
		}
	}
	return warnings
}

// serviceVolumes returns the pinned volumes that new tasks in the first slots of a service need, if they exist.
func serviceVolumes(snap *store.Snapshot, svc *modelv1.Service) (out []*modelv1.Volume) {
	mounts := snap.Revision(id.Of(svc.GetId()), svc.GetTarget()).GetTemplate().GetContainer().GetMounts()
	varies := slices.ContainsFunc(mounts, func(m *modelv1.Mount) bool { return servicespec.HasPlaceholders(m.GetSource()) })
	follower, checked := reconcile.NewFollower(snap, svc), 0
	for slot := range lookup.Slots(snap, svc) {
		for _, v := range slotVolumes(snap, svc, follower, svc.GetTarget(), slot) {
			if !slices.Contains(out, v) {
				out = append(out, v)
			}
		}
		if checked++; !varies || checked == maxCheckedSlots {
			break
		}
	}
	return out
}

// Conflict returns the two ways out if the node of v violates a constraint in a revision of a service: the command that
// removes the constraint, and the hint for moving the data. Otherwise both are empty.
func Conflict(snap *store.Snapshot, svc *modelv1.Service, revision uint64, v *modelv1.Volume) (command, hint string) {
	c := constraintAgainst(snap, svc, revision, v)
	if c == "" {
		return "", ""
	}
	return constraintRemoval(snap, svc.GetSpec().GetName(), c), moveHint(snap, svc, v)
}

// constraintAgainst returns the first constraint of a revision that the node of v violates, or "".
func constraintAgainst(snap *store.Snapshot, svc *modelv1.Service, number uint64, v *modelv1.Volume) string {
	service, node := id.Of(svc.GetId()), snap.Node(id.Of(v.GetNode()))
	g, err := schedule.GroupOf(service, snap.Revision(service, number), snap.TeamOfService(service))
	if err != nil || node == nil { // the reason of the task names these faults
		return ""
	}
	n := schedule.NodeOf(node)
	return g.ViolatedConstraint(&n)
}

// constraintRemoval returns the command that removes a constraint, quoted for a shell.
func constraintRemoval(snap *store.Snapshot, service, text string) string {
	kind, name, team := "service", service, snap.TeamOf(service).GetSpec()
	for _, typed := range team.GetConstraints() {
		if c, _ := constraint.Parse(typed); c.OfTeam(team.GetName()).String() == text {
			kind, name, text = "team", team.GetName(), typed
		}
	}
	return "ctl " + kind + " update --constraint-rm '" + strings.ReplaceAll(text, "'", `'\''`) + "' " + name
}

// moveHint returns how a volume gets to a node that the constraints of a service allow. A move needs the id of the pin
// beside the data, and an unused pin has none there.
func moveHint(snap *store.Snapshot, svc *modelv1.Service, v *modelv1.Volume) string {
	hint := "or move the data to a node that satisfies the constraint: "
	switch {
	case v.GetUsed():
	case !locatedByTasks(snap, svc)[v.GetName()].IsZero(): // the data is older than the pin
		hint += "ctl volume create --opt pin=true --node " + display.NodeRefOf(snap, id.Of(v.GetNode())) + " " + v.GetName() + ", then "
	default:
		return "or end the pin, which no task has used, to start with an empty volume: ctl volume unpin " + v.GetName()
	}
	if svc.GetSpec().GetReplicated() != nil {
		hint += "ctl service scale " + svc.GetSpec().GetName() + "=0, then "
	}
	return hint + "ctl volume move --to NODE " + v.GetName()
}

// faultHint returns the next step for a pinned volume that its node does not offer. A node that does not answer
// probably still has the data.
func faultHint(snap *store.Snapshot, v *controlv1.VolumeView) string {
	n, giveUp := snap.Node(id.Of(v.GetNode())), "to give up its data, use: ctl volume unpin "+v.GetVolume().GetName()
	if n == nil || v.GetFault() == missingOn(n) {
		return giveUp
	}
	if hint := rejoinedHint(snap, snap.VolumeByName(v.GetVolume().GetName())); hint != "" {
		return hint
	}
	retry := "try again when node " + v.GetNodeName() + " answers"
	if n.GetStatus().GetState() == modelv1.NodeState_NODE_STATE_DOWN {
		return retry + "; if it is lost for good, " + giveUp
	}
	return retry
}

// missingOn returns the fault of a pinned volume that is not in the answer of its node.
func missingOn(n *modelv1.Node) string { return "its data is missing on node " + display.NodeName(n) }
