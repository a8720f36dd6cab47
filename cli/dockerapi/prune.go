package dockerapi

import (
	"net/http"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-project/skep/cli/dockerapi/filter"
	"github.com/skep-project/skep/internal/clusterspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// pruneNetworks removes the networks that no service uses, except the default one.
func (s *Server) pruneNetworks(r *http.Request) (response, error) {
	_, selected, err := readPruneFilters(r, "label", "label!", "until")
	if err != nil {
		return response{}, err
	}
	all, err := s.networks(r.Context())
	if err != nil {
		return response{}, err
	}
	out := network.PruneReport{NetworksDeleted: []string{}}
	for _, n := range all {
		name := n.GetSpec().GetName()
		if n.GetRemoving() || name == clusterspec.IsolatedNetwork || !selected.Matches(n.GetSpec().GetLabels(), n.GetMeta().GetCreatedAt()) {
			continue
		}
		_, err := s.api.RemoveNetwork(r.Context(), &controlv1.RemoveNetworkRequest{RequestId: requestID(), Ref: idText(n.GetId())})
		switch {
		case err == nil:
			out.NetworksDeleted = append(out.NetworksDeleted, name)
		case !mayStay(err):
			return response{}, err
		}
	}
	return response{body: out}, nil
}

// mayStay reports whether "prune" continues after the error of a removal: a service uses the object, or another user
// has removed it.
func mayStay(err error) bool { return filter.IsInUse(err) || errdefs.IsNotFound(err) }

// pruneVolumes removes the listed volumes that no service uses. Without the filter all, it removes only
// anonymous ones. It keeps volumes that are or were pinned, like "ctl volume prune".
func (s *Server) pruneVolumes(r *http.Request) (response, error) {
	f, selected, err := readPruneFilters(r, "label", "label!", "all")
	if err != nil {
		return response{}, err
	}
	all, _, err := s.volumeSource().volumes(r.Context(), true)
	if err != nil {
		return response{}, err
	}
	out := volume.PruneReport{VolumesDeleted: []string{}}
	for _, v := range all {
		from := v.GetVolume()
		_, unnamed := from.GetLabels()[anonymousLabel]
		if len(v.GetServices()) > 0 || v.GetPinned() || len(from.GetId()) > 0 || !selected.Matches(from.GetLabels(), 0) ||
			!from.GetAnonymous() && !unnamed && (len(f["all"]) == 0 || !isTrue(f["all"][0])) {
			continue
		}
		_, err := s.api.RemoveVolume(r.Context(), &controlv1.RemoveVolumeRequest{RequestId: requestID(), Ref: exactRef(v)})
		switch {
		case err == nil:
			name := from.GetName()
			if !s.ownVolumes {
				name = nameWithNode(v.GetNodeName(), v.GetNode(), name)
			}
			out.VolumesDeleted = append(out.VolumesDeleted, name)
			out.SpaceReclaimed += uint64(max(0, from.GetSize()))
		case !mayStay(err):
			return response{}, err
		}
	}
	return response{body: out}, nil
}
