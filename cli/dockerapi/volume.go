package dockerapi

import (
	"net/http"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/volume"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// listVolumes returns the volumes of all nodes. If several nodes have one with the same name, the names
// begin with the node, as in ctl.
func (s *Server) listVolumes(r *http.Request) (response, error) {
	f, err := readFilters(r, "name", "label", "driver", "dangling")
	if err != nil {
		return response{}, err
	}
	names, err := f.names()
	if err != nil {
		return response{}, err
	}
	all, warnings, err := s.volumes(r.Context(), false)
	if err != nil {
		return response{}, err
	}
	out := volume.ListResponse{Volumes: []volume.Volume{}, Warnings: warnings}
	nodes := map[string]int{}
	for _, v := range all {
		nodes[v.GetVolume().GetName()]++
	}
	for _, v := range all {
		vol := dockerVolume(v)
		unused := "false"
		if len(v.GetServices()) == 0 {
			unused = "true"
		}
		if !names.Match(vol.Name) || !f.hasLabels("label", vol.Labels) || !f.has("driver", vol.Driver) || !f.has("dangling", unused) {
			continue
		}
		if nodes[vol.Name] > 1 {
			vol.Name = v.GetNodeName() + "/" + vol.Name
		}
		out.Volumes = append(out.Volumes, vol)
	}
	return response{body: out}, nil
}

func (s *Server) getVolume(r *http.Request) (response, error) {
	resp, err := s.api.GetVolume(r.Context(), &controlv1.GetVolumeRequest{Ref: r.PathValue("name")})
	if err != nil {
		return response{}, err
	}
	return response{body: dockerVolume(resp.GetVolume())}, nil
}

// anonymousLabel marks a volume that a client has created without a name, as in Docker.
const anonymousLabel = "com.docker.volume.anonymous"

// createVolume creates a volume on the node of the manager that answers.
func (s *Server) createVolume(r *http.Request) (response, error) {
	var in volume.CreateRequest
	if _, err := readBody(r, &in); err != nil {
		return response{}, err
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
	_, err := s.api.RemoveVolume(r.Context(), &controlv1.RemoveVolumeRequest{RequestId: requestID(), Ref: r.PathValue("name")})
	if errdefs.IsNotFound(err) && isSet(r, "force") { // as in Docker
		err = nil
	}
	if errdefs.IsFailedPrecondition(err) && strings.Contains(err.Error(), " is in use by ") { // Terraform then tries again
		err = withWords(errdefs.ErrConflict, "volume is in use", err)
	}
	return response{status: http.StatusNoContent}, err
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
