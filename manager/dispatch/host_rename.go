package dispatch

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/constraint"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/schedule"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxRenameServices limits the services that a HostRename lists.
const maxRenameServices = 20

// withNeededHostname returns the description to store for the one that an agent has reported. If the host has a new name and
// services need the previous one, the result has the previous name and a HostRename.
func withNeededHostname(snap *store.Snapshot, node id.ID, reported *modelv1.NodeDescription) *modelv1.NodeDescription {
	r := rename{snap: snap, node: node, from: snap.Node(node).GetDescription().GetHostname(), to: reported.GetHostname()}
	if reported.GetHostnameChosen() {
		desc := proto.CloneOf(reported)
		desc.HostnameChosen = false
		return desc
	}
	if r.from == r.to || r.from == "" || r.to == "" {
		return reported
	}
	services := r.affectedServices()
	if len(services) == 0 {
		return reported
	}
	desc := proto.CloneOf(reported)
	desc.Hostname, desc.Rename = r.from, &modelv1.HostRename{Hostname: r.to, Services: services[:min(len(services), maxRenameServices)]}
	return desc
}

// followRenames updates the lists of the services that need a previous name, and gives a node its new name when none is left.
// The caller holds agg.mu, and calls it after each tick.
func (agg *aggregator) followRenames(snap *store.Snapshot) {
	if agg.leases.tickCount%judgeTicks != 0 {
		return
	}
	for node, ls := range agg.leases.nodes {
		stored := cmp.Or(ls.description, snap.Node(node).GetDescription())
		if stored.GetRename() == nil {
			continue
		}
		reported := proto.CloneOf(stored)
		reported.Hostname, reported.Rename = stored.GetRename().GetHostname(), nil
		if next := withNeededHostname(snap, node, reported); !proto.Equal(next, stored) {
			agg.queueDescription(node, next)
		}
	}
}

// A rename is a change of the host name of a node.
type rename struct {
	snap     *store.Snapshot
	node     id.ID
	from, to string
}

// affectedServices returns the sorted names of the services that need the previous name.
func (r rename) affectedServices() (names []string) {
	node := schedule.NodeOf(r.snap.Node(r.node))
	for svc := range r.snap.Services() {
		service := id.Of(svc.GetId())
		target := r.snap.Revision(service, svc.GetTarget())
		g, _ := schedule.GroupOf(service, target, r.snap.TeamOfService(service)) // without the constraints that this version cannot read
		// The service may have data on the node although it has no task there, for example while it is scaled to 0.
		mayMissData := g.ViolatedConstraint(&node) == "" && r.changesData(svc, target.GetTemplate())
		if !svc.GetRemoving() && (mayMissData || slices.ContainsFunc(g.Constraints, r.breaks)) {
			names = append(names, svc.GetSpec().GetName())
		}
	}
	slices.Sort(names)
	return names
}

// breaks reports whether the rename makes a constraint miss the node that it names, or exclude the node. A constraint that asks
// for the new name only waits for the rename.
func (r rename) breaks(c constraint.Constraint) bool {
	if c.Attribute != constraint.Hostname || strings.EqualFold(r.from, r.to) {
		return false
	}
	return strings.EqualFold(c.Value, r.from) || c.Negated && strings.EqualFold(c.Value, r.to)
}

// changesData reports whether the next task of a service could find other data after the rename. A program with a writable mount
// can name its files after its host name or a variable.
func (r rename) changesData(svc *modelv1.Service, template *modelv1.TaskTemplate) bool {
	containerOn := func(hostname string) *modelv1.ContainerSpec {
		expanded, _ := placeholder.Expand(placeholder.Task{ // nil if the agent would reject the task
			Node: r.node, NodeHostname: hostname, Slot: 1, Template: template, ServiceName: svc.GetSpec().GetName(), ServiceLabels: svc.GetSpec().GetLabels(),
		})
		return expanded.GetContainer()
	}
	before, after := containerOn(r.from), containerOn(r.to)
	if slices.ContainsFunc(before.GetMounts(), keepsFiles) {
		return !proto.Equal(before, after)
	}
	return !slices.EqualFunc(before.GetMounts(), after.GetMounts(), func(a, b *modelv1.Mount) bool { return proto.Equal(a, b) })
}

// keepsFiles reports whether a task can leave files for the next one in a mount.
func keepsFiles(m *modelv1.Mount) bool { return m.GetSource() != "" && volumespec.Writes(m) }
