package dockerapi

import (
	"context"
	"fmt"
	"net/http"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/volume"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// clusterVolumesMinor is the first version of the API with cluster volumes. Older clients neither see nor delete them.
const clusterVolumesMinor = 42

func (s *Server) hasClusterVolumes(r *http.Request) bool {
	return !s.ownVolumes && clientVersion(r) >= clusterVolumesMinor
}

func (s *Server) clusterVolumes(r *http.Request) ([]*controlv1.ClusterVolumeView, error) {
	if !s.hasClusterVolumes(r) {
		return nil, nil
	}
	return readPages(func(p *controlv1.Page) (*controlv1.ListClusterVolumesResponse, error) {
		return s.api.ListClusterVolumes(r.Context(), &controlv1.ListClusterVolumesRequest{Page: p})
	}, (*controlv1.ListClusterVolumesResponse).GetVolumes)
}

// clusterVolume returns the cluster volume in the path of a request, or nil if the name can only mean a local volume.
func (s *Server) clusterVolume(r *http.Request) (*controlv1.ClusterVolumeView, error) {
	if !s.hasClusterVolumes(r) {
		return nil, nil
	}
	resp, err := s.api.GetClusterVolume(r.Context(), &controlv1.GetClusterVolumeRequest{Ref: r.PathValue("name")})
	if errdefs.IsNotFound(err) {
		return nil, nil
	}
	return resp.GetVolume(), err
}

// createClusterVolume answers before the driver has created the volume, as Docker does.
func (s *Server) createClusterVolume(r *http.Request, in volume.CreateRequest) (response, error) {
	if !s.hasClusterVolumes(r) {
		return response{}, rpc.Refuse(rpc.Errorf(errdefs.ErrNotImplemented, "volume create: ClusterVolumeSpec needs version %s of the API, and a socket with volumes=swarm",
			apiVersion(clusterVolumesMinor)), "ctl volume create --driver DRIVER NAME")
	}
	spec := volumeSpecFromDocker(*in.ClusterVolumeSpec)
	if err := checkVolumeSpec("volume create", *in.ClusterVolumeSpec, spec); err != nil {
		return response{}, err
	}
	spec.Name, spec.Labels, spec.Driver, spec.Options = in.Name, in.Labels, in.Driver, in.DriverOpts
	resp, err := s.api.CreateClusterVolume(r.Context(), &controlv1.CreateClusterVolumeRequest{RequestId: requestID(), Spec: spec})
	if err != nil {
		return response{}, err
	}
	return response{status: http.StatusCreated, body: dockerClusterVolume(resp.GetVolume())}, nil
}

// updateVolume changes the size and the secrets of a cluster volume. Settings that the request omits stay.
func (s *Server) updateVolume(r *http.Request) (response, error) {
	var in struct{ Spec volume.ClusterVolumeSpec }
	if _, err := readBody(r, &in); err != nil {
		return response{}, err
	}
	v, err := s.volumeToUpdate(r)
	if err != nil {
		return response{}, err
	}
	want, after := volumeSpecFromDocker(in.Spec), proto.CloneOf(v.GetSpec())
	after.RequiredBytes, after.Secrets = want.GetRequiredBytes(), want.GetSecrets()
	if err := checkVolumeSpec("volume update", in.Spec, after); err != nil {
		return response{}, err
	}
	req := &controlv1.UpdateClusterVolumeRequest{RequestId: requestID(), Ref: idText(v.GetId()), Secrets: want.GetSecrets()}
	if size := want.GetRequiredBytes(); size != 0 && size != v.GetSpec().GetRequiredBytes() {
		req.RequiredBytes = &size
	}
	_, err = s.api.UpdateClusterVolume(r.Context(), req)
	return response{}, err
}

// volumeToUpdate returns the cluster volume of a request, if it still has the version that the client has read.
func (s *Server) volumeToUpdate(r *http.Request) (*modelv1.ClusterVolume, error) {
	version, err := readVersion(r)
	if err != nil {
		return nil, err
	}
	v, err := s.clusterVolume(r)
	switch have := v.GetVolume().GetMeta().GetVersion(); {
	case err != nil:
		return nil, err
	case v == nil:
		return nil, notFound("cluster volume", r.PathValue("name"))
	case have != version:
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrAborted, "%s: the volume has version %d, the change is based on version %d", phrase.OutOfSequence, have, version),
			"read it again and repeat the change")
	}
	return v.GetVolume(), nil
}

// removeClusterVolume begins the deletion of v, unless a local volume also has the name ref.
func (s *Server) removeClusterVolume(ctx context.Context, ref string, v *modelv1.ClusterVolume) error {
	local, _, err := s.volumeSource().volumes(ctx, false)
	if err != nil {
		return err
	}
	for _, other := range local {
		if other.GetVolume().GetName() == ref {
			return rpc.Refuse(rpc.Errorf(errdefs.ErrConflict, "volume %s is not removed: a cluster volume and a volume of node %s have this name", ref, other.GetNodeName()),
				fmt.Sprintf(`"docker volume rm %s" deletes that of the node, and "docker volume rm %s" the cluster volume`, exactRef(other), idText(v.GetId())))
		}
	}
	_, err = s.api.RemoveClusterVolume(ctx, &controlv1.RemoveClusterVolumeRequest{RequestId: requestID(), Ref: idText(v.GetId())})
	return err
}
