package dockerapi

import (
	"errors"
	"net/http"
	"os"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/common"

	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rpc"
)

func writeError(w http.ResponseWriter, err error) {
	writeJSON(w, statusOf(err), common.ErrorResponse{Message: errorMessage(err)})
}

// errorMessage returns an error with its hint on a second line, which the docker command prints too.
func errorMessage(err error) string {
	message, hint := err.Error(), rpc.HintOf(err)
	if detail, ok := phrase.OutOfSequence.Cut(message); ok && hint != "" { // clients expect these words at the end
		return detail + "; " + hint + ": " + string(phrase.OutOfSequence)
	}
	for _, w := range dockersWords {
		if w.ours.Begins(message) {
			message = w.dockers + ": " + message
		}
	}
	if hint != "" {
		message += "\nhint: " + hint
	}
	return message
}

// dockersWords lists words that clients search in errors, by the beginning of the daemon's error.
var dockersWords = []struct {
	ours    phrase.Label
	dockers string
}{
	{phrase.NotLocked, "swarm is not locked"},
	{phrase.Locked, "Swarm is encrypted and needs to be unlocked"},
	{phrase.InvalidToken, "invalid join token"},
}

// notFound returns the error for an object that is being removed. The managers still have it, but for clients it is gone.
func notFound(kind, ref string) error {
	return rpc.Errorf(errdefs.ErrNotFound, "%s %s not found", kind, rpc.OneLine(ref, 100))
}

// withWords returns an error of a kind that begins with the words by which clients know it.
func withWords(kind error, words string, err error) error {
	return rpc.Refuse(rpc.Errorf(kind, "%s: %v", words, err), rpc.HintOf(err))
}

// statusOf returns the HTTP status for an error of the control API.
func statusOf(err error) int {
	if _, large := errors.AsType[*http.MaxBytesError](err); large {
		return http.StatusRequestEntityTooLarge
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return http.StatusRequestTimeout
	}
	refusal := rpc.RefusalOf(err)
	switch {
	case refusal.GetNotManager() != nil, refusal.GetNoQuorum() != nil, errdefs.IsUnavailable(err):
		return http.StatusServiceUnavailable
	case errdefs.IsNotFound(err):
		return http.StatusNotFound
	case errdefs.IsInvalidArgument(err), errdefs.IsFailedPrecondition(err), errdefs.IsOutOfRange(err):
		return http.StatusBadRequest
	case errdefs.IsAlreadyExists(err), errdefs.IsConflict(err), errdefs.IsAborted(err):
		return http.StatusConflict
	case errdefs.IsPermissionDenied(err):
		return http.StatusForbidden
	case errdefs.IsUnauthorized(err):
		return http.StatusUnauthorized
	case errdefs.IsNotImplemented(err):
		return http.StatusNotImplemented
	case errdefs.IsDeadlineExceeded(err):
		return http.StatusGatewayTimeout
	}
	return http.StatusInternalServerError
}

// refusals lists requests of Docker that a swarm does not serve, by the first part of the path, each
// with the reason and a hint.
var refusals = []struct{ path, why, hint string }{
	{"/containers/create", "a swarm's containers belong to services", "docker service create IMAGE; for a Compose file: docker stack deploy -c FILE NAME"},
	{"/containers", "a swarm's containers belong to services", "docker service create IMAGE"},
	{"/networks", "the networks of a container are those of its service", "docker service update --network-add NETWORK SERVICE, or --network-rm"},
	{"/build", "a swarm does not build images", "build the image with another Docker context, and push it to a registry"},
	{"/images/create", "a swarm imports no images", "push the image to a registry, or copy it to the nodes with ctl image load"},
	{"/images", "the nodes pull images when their tasks need them", "ctl image ls and ctl image prune show and remove the images of a node"},
	{"/swarm", "a node creates, joins, leaves and unlocks a swarm itself", "run ctl swarm init, join, leave or unlock on the node"},
	{"/plugins", "a swarm has no plugins", ""},
}

// refuseRoute returns the error for a request that the server does not serve. It is never a
// 404, which the docker command takes for a missing image.
func refuseRoute(r *http.Request) error {
	for _, f := range refusals {
		if r.URL.Path == f.path || strings.HasPrefix(r.URL.Path, f.path+"/") {
			return rpc.Refuse(rpc.Errorf(errdefs.ErrNotImplemented, "%s", f.why), f.hint)
		}
	}
	return rpc.Refuse(rpc.Errorf(errdefs.ErrNotImplemented, "%s %s is not served by this version", r.Method, rpc.OneLine(r.URL.Path, 100)),
		"ctl can do more than Docker's API: ctl --help")
}
