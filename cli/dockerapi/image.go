package dockerapi

import (
	"cmp"
	"net/http"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/distribution/reference"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// An inspectedImage has the fields of Docker's image that follow from a task. Only the nodes know layers and settings.
type inspectedImage struct {
	// ID is the digest, or the name if the service has no digest.
	ID                    string `json:"Id"`
	RepoTags, RepoDigests []string
	Os, Architecture      string
	Config                struct{}
}

// imageOf describes the image of a task, without its architecture.
func imageOf(v *controlv1.TaskView) inspectedImage {
	out := inspectedImage{ID: familiarImage(v.GetImage()), RepoTags: []string{}, RepoDigests: []string{}, Os: "linux"}
	named, err := reference.ParseNormalizedNamed(v.GetImage())
	if err != nil { // the managers store only valid ones
		return out
	}
	if tagged, ok := named.(reference.Tagged); ok {
		out.RepoTags = []string{reference.FamiliarName(named) + ":" + tagged.Tag()}
	}
	if digested, ok := named.(reference.Digested); ok {
		out.ID = digested.Digest().String()
		out.RepoDigests = []string{reference.FamiliarName(named) + "@" + out.ID}
	}
	return out
}

// getImage describes an image that a container has: Portainer opens no console without it. The name must have a tag or a digest,
// because "docker inspect nginx" asks for an image before it asks for the service.
func (s *Server) getImage(r *http.Request) (response, error) {
	name, inspected := strings.CutSuffix(r.PathValue("name"), "/json")
	if !inspected {
		return response{}, refuseRoute(r)
	}
	missing := rpc.Refuse(rpc.Errorf(errdefs.ErrNotFound, "No such image: %s", rpc.OneLine(name, 100)),
		"a swarm shows only the images of its containers, by NAME:TAG; docker service create and docker stack deploy need no image beforehand")
	if !strings.Contains(name, ":") {
		return response{}, missing
	}
	src := s.source()
	tasks, err := src.reachableTasks(r.Context())
	if statusOf(err) == http.StatusServiceUnavailable { // a node without a swarm has no containers
		return response{}, withWords(errdefs.ErrNotFound, missing.Error(), err)
	}
	if err != nil {
		return response{}, err
	}
	users := containersWithImage(tasks, familiarImage(name))
	if len(users) == 0 {
		return response{}, missing
	}
	newest := slices.MaxFunc(users, func(a, b *controlv1.TaskView) int { // a tag can have had several digests
		return cmp.Compare(a.GetTask().GetCreatedIndex(), b.GetTask().GetCreatedIndex())
	})
	host, err := src.hostOf(r.Context(), newest)
	if err != nil && !errdefs.IsNotFound(err) { // the image of a removed node has no architecture
		return response{}, err
	}
	out := imageOf(newest)
	out.Architecture = clusterspec.Architecture(host.GetArchitecture())
	return response{body: out}, nil
}

// containersWithImage returns the tasks that have a container, and an image with the given name or id.
func containersWithImage(tasks []*controlv1.TaskView, name string) (out []*controlv1.TaskView) {
	matches := map[string]bool{} // many tasks have few images
	for _, v := range tasks {
		match, known := matches[v.GetImage()]
		if !known {
			image := imageOf(v)
			match = slices.Contains(slices.Concat([]string{image.ID, familiarImage(v.GetImage())}, image.RepoTags, image.RepoDigests), name)
			matches[v.GetImage()] = match
		}
		if match && hasContainer(v.GetTask()) {
			out = append(out, v)
		}
	}
	return out
}
