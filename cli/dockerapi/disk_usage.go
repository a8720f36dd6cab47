package dockerapi

import (
	"net/http"
	"slices"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/volume"

	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// diskUsage is the answer of "docker system df" up to version 1.51 of the API. Only volumes have sizes.
type diskUsage struct {
	LayersSize         int64
	Images, BuildCache []any
	Containers         []container.Summary
	Volumes            []volume.Volume
}

// getDiskUsage returns the containers and volumes that the server lists and the role may see. A worker has its own.
// While no manager answers, the lists are empty: released versions never fail here.
func (s *Server) getDiskUsage(r *http.Request) (response, error) {
	types := r.URL.Query()["type"]
	wanted := func(kind string) bool { return len(types) == 0 || slices.Contains(types, kind) }
	src, out := s.source(), diskUsage{Images: []any{}, BuildCache: []any{}, Containers: []container.Summary{}, Volumes: []volume.Volume{}}
	if wanted("container") {
		all, err := src.containers(r.Context())
		if err != nil && statusOf(err) != http.StatusServiceUnavailable {
			return response{}, err
		}
		for _, c := range all {
			out.Containers = append(out.Containers, containerSummary(c.TaskView, c.service))
		}
	}
	if wanted("volume") && s.permits(rpcv1.Need_NEED_VIEW) {
		all, _, err := src.volumes(r.Context(), true) // the answer has no place for warnings
		if err != nil && statusOf(err) != http.StatusServiceUnavailable {
			return response{}, err
		}
		for i, name := range listedNames(all) {
			v := dockerVolume(all[i])
			v.Name, v.UsageData = name, &volume.UsageData{Size: all[i].GetVolume().GetSize(), RefCount: int64(len(all[i].GetServices()))}
			out.Volumes = append(out.Volumes, v)
		}
	}
	return response{body: out}, nil
}
