package conn

import (
	"context"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// ListClusterVolumes returns the cluster volumes that match the filter.
func ListClusterVolumes(ctx context.Context, c *Conn, filter *controlv1.Filter) (volumes []*controlv1.ClusterVolumeView, err error) {
	_, err = filteredPages(filter, func(filter *controlv1.Filter, page *controlv1.Page) (*controlv1.ListClusterVolumesResponse, error) {
		return Read(ctx, c, controlv1.ControlClient.ListClusterVolumes, &controlv1.ListClusterVolumesRequest{Filter: filter, Page: page})
	}, func(a *controlv1.ListClusterVolumesResponse) { volumes = append(volumes, a.GetVolumes()...) })
	return distinct(filter, volumes, func(v *controlv1.ClusterVolumeView) string { return string(v.GetVolume().GetId()) }), err
}
