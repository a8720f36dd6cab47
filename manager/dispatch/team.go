package dispatch

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/teamspec"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// assignedTeam returns the part of a task's team that its node needs, nil if the task has no team.
func assignedTeam(snap *store.Snapshot, t *store.Task) *modelv1.TeamSpec {
	team := snap.TeamOfService(t.Service).GetSpec()
	if team == nil {
		return nil
	}
	out := &modelv1.TeamSpec{Name: team.GetName()}
	mounts := snap.Revision(t.Service, t.Revision).GetTemplate().GetContainer().GetMounts()
	if slices.ContainsFunc(mounts, func(m *modelv1.Mount) bool { return m.GetType() == modelv1.MountType_MOUNT_TYPE_VOLUME }) {
		out.Stacks = team.GetStacks()
		for _, options := range teamspec.Allowed(team, teamspec.AllowVolume) {
			out.Allow = append(out.Allow, string(teamspec.AllowVolume)+"="+options)
		}
	}
	return out
}

// followTeams adds the assignments whose team has changed. It omits ended tasks, because their template may be deleted.
func (w *assignedWork) followTeams(snap *store.Snapshot, a *dispatchv1.Assignments, changes []store.Change) {
	if !slices.ContainsFunc(changes, func(c store.Change) bool { return c.Kind == store.KindTeam }) {
		return
	}
	for t := range snap.TasksByNode(w.node) {
		if _, sent := w.tasks[t.ID]; sent && !t.Terminal() {
			w.put(snap, a, t)
		}
	}
}

// storable returns a description with the host name that the services need, and without the fields that the feature level of the
// swarm does not allow. It keeps the whole one for addWithheld.
func (agg *aggregator) storable(snap *store.Snapshot, node id.ID, reported *modelv1.NodeDescription) *modelv1.NodeDescription {
	delete(agg.withheld, node)
	desc := withNeededHostname(snap, node, reported)
	if snap.FeatureLevel() >= featurelevel.Seventh || desc == nil {
		return desc
	}
	known := proto.CloneOf(desc)
	known.UnpinnedVolumes, known.Rename = nil, nil
	if !proto.Equal(known, desc) {
		agg.withheld[node] = withheldDescription{reported, snap.FeatureLevel()}
	}
	return known
}

// A withheldDescription has fields that the swarm could not store at a feature level.
type withheldDescription struct {
	whole *modelv1.NodeDescription
	level uint32
}

// addWithheld queues these descriptions again after the feature level has risen, because an agent sends its own only after
// a change.
func (agg *aggregator) addWithheld(snap *store.Snapshot) {
	for node, w := range agg.withheld {
		if snap.Node(node) == nil {
			delete(agg.withheld, node)
		} else if snap.FeatureLevel() > w.level {
			agg.queueDescription(node, agg.storable(snap, node, w.whole))
			notify(agg.wake)
		}
	}
}
