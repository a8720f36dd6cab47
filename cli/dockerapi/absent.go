package dockerapi

import (
	"net/http"
	"strings"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/rpc"
)

// The functions in this file answer requests for objects that a swarm does not have. Some clients, such as
// Portainer, need the lists, and "docker inspect" tries each type of object.

func emptyList(*http.Request) (response, error) { return response{body: []any{}}, nil }

// noPlugin answers a request for a plugin: "/plugins/NAME/json".
func noPlugin(r *http.Request) (response, error) {
	name, inspected := strings.CutSuffix(r.PathValue("name"), "/json")
	if !inspected {
		return response{}, refuseRoute(r)
	}
	return response{}, rpc.Errorf(errdefs.ErrNotFound, "No such plugin: %s", rpc.OneLine(name, 100))
}

// nothingPruned answers a request to remove ended containers, unused images or the cache of builds, so that "docker system prune"
// goes on to networks and volumes. The nodes remove containers and images themselves.
func nothingPruned(list string) handler {
	return func(*http.Request) (response, error) {
		return response{body: map[string]any{list: []any{}, "SpaceReclaimed": 0}}, nil
	}
}
