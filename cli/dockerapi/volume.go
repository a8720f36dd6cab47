package dockerapi

import (
	"bytes"
	"context"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/shell"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func (s *Server) listVolumes(r *http.Request) (response, error) {
	f, err := readFilters(r, "name", "label", "driver", "dangling")
	if err != nil {
		return response{}, err
	}
	names, err := f.names()
	if err != nil {
		return response{}, err
	}
	all, warnings, err := s.volumeSource().volumes(r.Context(), false)
	if err != nil {
		return response{}, err
	}
	cluster, err := s.clusterVolumes(r)
	if err != nil {
		return response{}, err
	}
	matches := func(v volume.Volume, dangling bool) bool {
		return names.Match(v.Name) && f.hasLabels("label", v.Labels) && f.has("driver", v.Driver) && f.has("dangling", strconv.FormatBool(dangling))
	}
	out, listed := volume.ListResponse{Volumes: []volume.Volume{}, Warnings: warnings}, listedNames(all, cluster...)
	for i, v := range all {
		if vol := dockerVolume(v); matches(vol, len(v.GetServices()) == 0) {
			vol.Name = listed[i]
			out.Volumes = append(out.Volumes, vol)
		}
	}
	for _, v := range cluster {
		if vol := dockerClusterVolume(v); matches(vol, false) { // scripts delete the dangling ones
			out.Volumes = append(out.Volumes, vol)
		}
	}
	return response{body: out}, nil
}

// listedNames returns the name that clients see of each local volume. If another volume has the same name, it
// begins with the node, as in ctl.
func listedNames(all []*controlv1.VolumeView, cluster ...*controlv1.ClusterVolumeView) []string {
	sameName := map[string]int{}
	for _, v := range cluster {
		sameName[v.GetVolume().GetSpec().GetName()]++
	}
	for _, v := range all {
		sameName[v.GetVolume().GetName()]++
	}
	names := make([]string, len(all))
	for i, v := range all {
		if names[i] = v.GetVolume().GetName(); sameName[names[i]] > 1 {
			names[i] = nameWithNode(v.GetNodeName(), v.GetNode(), names[i])
		}
	}
	return names
}

// nameWithNode returns "NODE/VOLUME". Clients send it back and scripts pass it to a shell, so it has the id of a node whose
// name is not plain.
func nameWithNode(nodeName string, node []byte, name string) string {
	return shell.NodeRef(nodeName, idText(node)) + "/" + name
}

// exactRef returns the reference to a volume that can mean no volume of another node.
func exactRef(v *controlv1.VolumeView) string {
	return idText(v.GetNode()) + "/" + v.GetVolume().GetName()
}

func (s *Server) getVolume(r *http.Request) (response, error) {
	switch cluster, err := s.clusterVolume(r); {
	case err != nil:
		return response{}, err
	case cluster != nil:
		return response{body: dockerClusterVolume(cluster)}, nil
	}
	v, err := s.volumeSource().volume(r.Context(), r.PathValue("name"))
	if err != nil {
		return response{}, err
	}
	return response{body: dockerVolume(v)}, nil
}

// anonymousLabel marks a volume that a client has created without a name, as in Docker.
const anonymousLabel = "com.docker.volume.anonymous"

// createVolume creates a cluster volume, or one on the node of the manager that answers. For a team that may not use this node, the leader
// chooses another one.
func (s *Server) createVolume(r *http.Request) (response, error) {
	var in volume.CreateRequest
	if _, err := readBody(r, &in); err != nil {
		return response{}, err
	}
	if in.ClusterVolumeSpec != nil {
		return s.createClusterVolume(r, in)
	}
	req := &controlv1.CreateVolumeRequest{RequestId: requestID(), Name: in.Name, Node: "self", Labels: in.Labels, Driver: in.Driver, Options: in.DriverOpts}
	kept := volume.CreateRequest{Name: req.GetName(), Labels: req.GetLabels(), Driver: req.GetDriver(), DriverOpts: req.GetOptions()}
	if err := checkServed("volume create", in, kept); err != nil {
		return response{}, err
	}
	if in.Name == "" {
		req.Labels = orEmpty(req.GetLabels())
		req.Labels[anonymousLabel] = ""
	}
	resp, err := s.api.CreateVolume(r.Context(), req)
	if err != nil {
		return response{}, err
	}
	return response{status: http.StatusCreated, body: dockerVolume(resp.GetVolume())}, nil
}

func (s *Server) removeVolume(r *http.Request) (response, error) {
	cluster, err := s.clusterVolume(r)
	switch {
	case cluster != nil:
		err = s.removeClusterVolume(r.Context(), r.PathValue("name"), cluster.GetVolume())
	case err == nil:
		err = s.removeLocalVolume(r.Context(), r.PathValue("name"))
	}
	if errdefs.IsNotFound(err) && isSet(r, "force") { // as in Docker
		err = nil
	}
	if errdefs.IsFailedPrecondition(err) && phrase.IsVolumeInUse(err.Error()) { // Terraform then tries again
		err = withWords(errdefs.ErrConflict, "volume is in use", err)
	}
	return response{status: http.StatusNoContent}, err
}

func (s *Server) removeLocalVolume(ctx context.Context, name string) error {
	ref, err := s.volumeToRemove(ctx, name)
	if err == nil {
		_, err = s.api.RemoveVolume(ctx, &controlv1.RemoveVolumeRequest{RequestId: requestID(), Ref: ref})
	}
	return err
}

// volumeToRemove returns the reference for the managers. In the daemon of a node, a plain name removes only a volume of that
// node: programs take a socket for a Docker daemon, and a listed volume for the copy of its host.
func (s *Server) volumeToRemove(ctx context.Context, ref string) (string, error) {
	if s.own == nil || !s.ownVolumes && strings.Contains(ref, "/") {
		return ref, nil
	}
	v, err := s.volumeSource().volume(ctx, ref)
	switch {
	case err != nil:
		return "", err
	case v.GetFault() != "" && !bytes.Equal(v.GetNode(), s.own.Info().GetNode()): // its node can be gone, so NODE/VOLUME may not help
		return "", rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "volume %s cannot be deleted: %s", v.GetVolume().GetName(), v.GetFault()),
			"if its data is lost for good, end the pin: ctl volume unpin "+v.GetVolume().GetName())
	case !bytes.Equal(v.GetNode(), s.own.Info().GetNode()):
		return "", rpc.Refuse(rpc.Errorf(errdefs.ErrConflict, "volume %s is not removed: its data is on node %s, not on the node of this socket", v.GetVolume().GetName(), v.GetNodeName()),
			"to delete the data there: docker volume rm "+exactRef(v))
	case s.onWorker():
		return "", rpc.Refuse(rpc.Errorf(errdefs.ErrUnavailable, "volume %s is not removed: this node is a worker, and only managers remove volumes", v.GetVolume().GetName()),
			"on a manager: ctl volume rm "+exactRef(v))
	}
	return exactRef(v), nil
}

func dockerVolume(v *controlv1.VolumeView) volume.Volume {
	from := v.GetVolume()
	out := volume.Volume{
		Name: from.GetName(), Driver: "local", Scope: "local", Mountpoint: from.GetPath(), Labels: orEmpty(from.GetLabels()), Options: orEmpty(from.GetOptions()),
		Status: map[string]any{"Node": v.GetNodeName()},
	}
	if at := from.GetCreatedAt(); at != 0 {
		out.CreatedAt = timeOf(at).Format(time.RFC3339)
	}
	return out
}
