package reconcile

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// pluginDriver returns the CSI driver whose node plugin a revision runs, or "".
func pluginDriver(snap *store.Snapshot, rev revision) string {
	return snap.Revision(rev.service, rev.number).GetTemplate().GetContainer().GetCsiNode()
}

func pluginWorks(p *modelv1.CSINode) bool { return p.GetNodeId() != "" && p.GetFault() == "" }

// addPlugins adds the node plugins that can take volumes. The report of a node counts only while the node runs a task that
// declares the driver. Otherwise a worker could attract volumes and their secrets.
func (r *round) addPlugins(s *storageIndex) {
	for svc := range r.snap.Services() {
		service := id.Of(svc.GetId())
		if pluginDriver(r.snap, revision{service, svc.GetTarget()}) == "" {
			continue
		}
		for t := range r.snap.TasksByService(service) {
			driver := pluginDriver(r.snap, revision{service, t.Revision})
			p := volumespec.NodePlugin(r.snap.Node(t.Node).GetDescription(), driver)
			if runsNow(t) && pluginWorks(p) && r.evictingConstraint(revision{service, t.Revision}, t.Node) == "" {
				s.node(t.Node).Plugins[driver] = p
			}
		}
	}
}

// keepNodePlugins changes the situation of a service that runs a node plugin. Only the plugin can unmount a volume. So a node
// with volumes of the driver keeps and restarts its task, even if it is drained, paused or excluded by a constraint.
func (sp *servicePlanner) keepNodePlugins(s *orchestrate.Situation, o *outcome) {
	target := revision{sp.id, sp.service.GetTarget()}
	driver := pluginDriver(sp.snap, target)
	if driver == "" {
		return
	}
	s.OutlastsLoss, s.Nodes = true, maps.Clone(s.Nodes)
	needed := make(map[id.ID]bool)
	for node, n := range s.Nodes {
		f := sp.nodes[node]
		excluded := sp.group(target).ViolatedConstraint(&f.place) != ""
		if !excluded && f.inService() {
			continue
		}
		o.followsStorage = true
		if sp.hasVolumes(node, driver) || !excluded && sp.reportsMount(node, driver) { // no report overrides a constraint
			if f.place.Condition == diskPressure {
				n.Condition = ""
			}
			n.Availability = modelv1.Availability_AVAILABILITY_ACTIVE
			s.Nodes[node], needed[node] = n, true
		}
	}
	for r := range sp.snap.Revisions(sp.id) {
		sp.group(revision{sp.id, r.GetNumber()}).NeededOn = needed
	}
	s.ExcludesAnew = func(number uint64, node id.ID) bool { return !needed[node] && sp.excludesAnew(number, node) }
	s.ViolatedConstraint = func(number uint64, node id.ID) string {
		if needed[node] {
			return ""
		}
		return sp.evictingConstraint(revision{sp.id, number}, node)
	}
}

func (f *nodeFacts) inService() bool {
	return !f.drained() && f.place.Availability != modelv1.Availability_AVAILABILITY_PAUSE && f.place.Condition == 0
}

// hasVolumes reports whether a node has an attachment of the driver, or a task that needs one.
func (r *round) hasVolumes(node id.ID, driver string) bool {
	return slices.Contains(slices.Collect(maps.Values(r.storage().nodes[node].Volumes)), driver)
}

// reportsMount reports whether a node has a mount that can belong to the driver. Its attachment can have ended while the node
// was lost, and the volume can have been removed since.
func (r *round) reportsMount(node id.ID, driver string) bool {
	return slices.ContainsFunc(storageReportOf(r.snap.Node(node)).mounted, func(x id.ID) bool {
		v := r.snap.ClusterVolume(x)
		return v == nil || v.GetSpec().GetDriver() == driver
	})
}

// A storageReport contains the parts of a node's description on which plans for cluster volumes depend.
type storageReport struct {
	plugins []*modelv1.CSINode // those that work
	mounted []id.ID
}

func storageReportOf(n *modelv1.Node) (s storageReport) {
	for _, p := range n.GetDescription().GetCsiNodes() {
		if pluginWorks(p) {
			s.plugins = append(s.plugins, p)
		}
	}
	for _, v := range n.GetDescription().GetClusterVolumes() {
		if v.GetMounted() {
			s.mounted = append(s.mounted, id.Of(v.GetVolume()))
		}
	}
	return s
}

func (s storageReport) equal(o storageReport) bool {
	return slices.Equal(s.mounted, o.mounted) && slices.EqualFunc(s.plugins, o.plugins, func(a, b *modelv1.CSINode) bool { return proto.Equal(a, b) })
}
