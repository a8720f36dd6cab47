package control

import (
	"context"
	"slices"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/manager/control/clustervolumes"
	"github.com/skep-project/skep/manager/control/lookup"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// ListClusterVolumes returns the cluster volumes that match the filter, by id.
func (s *Server) ListClusterVolumes(ctx context.Context, msg *controlv1.ListClusterVolumesRequest) (*controlv1.ListClusterVolumesResponse, error) {
	if err := lookup.CheckFilter("volumes", msg.GetFilter(), "names", "labels", "nodes"); err != nil {
		return nil, err
	}
	snap, resp := s.snapshot(), &controlv1.ListClusterVolumesResponse{}
	f, err := s.resolve(ctx, snap, msg.GetFilter())
	if err != nil {
		return nil, err
	}
	viewer := clustervolumes.NewViewer(snap)
	resp.Volumes, resp.NextPage = listPage(msg.GetPage(), snap.ClusterVolumes(), func(v *modelv1.ClusterVolume) (*controlv1.ClusterVolumeView, bool) {
		onNode := len(f.nodes) == 0 || slices.ContainsFunc(f.nodes, func(n id.ID) bool { return volumespec.AttachmentTo(v, n.Bytes()) != nil })
		if !onNode || !lookup.NamePasses(f.GetNames(), v.GetSpec().GetName()) || !lookup.LabelsPass(v.GetSpec().GetLabels(), f.GetLabels()) {
			return nil, false
		}
		return viewer.View(v), true
	})
	return resp, nil
}

// prepareNodePlugin gives a service that becomes a node plugin the network and the users of its hosts, in place of the
// defaults of the swarm. The validation refuses other choices.
func (a *admission) prepareNodePlugin() error {
	c := a.template.GetContainer()
	if c.GetCsiNode() == "" || a.running.GetContainer().GetCsiNode() != "" {
		return nil
	}
	if c.GetUserns() == modelv1.Userns_USERNS_UNSPECIFIED || containerspec.HasUserNamespace(a.running) {
		c.Userns = modelv1.Userns_USERNS_HOST
	}
	host := []*controlv1.NetworkRef{{Ref: clusterspec.HostNetwork}}
	switch had := a.running.GetNetworks(); {
	case !a.networks.isEmpty():
	case a.old == nil && len(a.template.GetNetworks()) == 0:
		a.networks.add = host
	case len(had) == 1 && a.tx.Network(id.Of(had[0].GetNetwork())).GetSpec().GetName() == clusterspec.IsolatedNetwork:
		a.networks = networkEdit{remove: []string{clusterspec.IsolatedNetwork}, add: host}
	}
	return nil
}

// checkClusterVolumes skips a service that its team's rules refuse, because a team does not see drivers and foreign volumes.
func (a *admission) checkClusterVolumes() error {
	if a.team != nil && a.teamCheck.Failed() {
		return nil
	}
	return inSetting(volumesSetting, clustervolumes.CheckService(a.tx, a.old, a.svc))
}
