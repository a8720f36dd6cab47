package images

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"path/filepath"
	"strings"

	"github.com/containerd/containerd/v2/core/remotes/docker"
	remoteerrors "github.com/containerd/containerd/v2/core/remotes/errors"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/hostsfile"
	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/taskstate"
)

// A statusError is an answer with the status of an error.
type statusError struct {
	host string
	code int
	// message is the host's own explanation. It may be empty.
	message string
}

func (e statusError) Error() string {
	text := fmt.Sprintf(`%s answers "%d %s"`, e.host, e.code, http.StatusText(e.code))
	if e.message != "" {
		text += ": " + e.message
	}
	return text
}

// errPartMissing is the error for the status 404 after a registry has found an image. containerd returns only the answer of
// the first mirror, so the registry itself can have had a passing error.
var errPartMissing = errors.New("has not sent one of its parts")

// fetchFailed is in containerd's errors about a request for a part of an image.
const fetchFailed = "httpReadSeeker: failed open"

// A refusalError means that a registry does not let the caller pull an image.
type refusalError struct{ error }

// A missingError means that a registry does not have an image.
type missingError struct{ error }

// An awayError means that a registry has said neither whether it has an image nor whether the caller may pull it.
type awayError struct{ error }

func (e awayError) Unwrap() error { return e.error }

func (awayError) Is(target error) bool { return target == exec.ErrRegistryUnreachable }

// registryAway returns a rejection that is an awayError, with the same message.
func registryAway(err error) error { return taskstate.Reject(awayError{err}) }

// pullError returns an error that explains the registry's answer. Every answer rejects
// the task, so that the orchestrator can choose another node or try later. If containerd
// does not answer or the pull is cancelled, the task is not rejected.
//
// Of a URL, the error has only the host: whoever sees a signed URL can download a private layer with it.
func pullError(ref string, creds credentials, err error) error {
	var (
		inside screening
		late   timeoutError
		limit  rateLimit
		store  statusError
		status remoteerrors.ErrUnexpectedStatus
		dialed *net.OpError
		asked  *url.Error
	)
	at, image := registryOf(ref), shortReference(ref)
	switch {
	case errors.Is(err, context.Canceled):
		return fmt.Errorf("pull image %s: %w", ref, context.Canceled)
	case errors.As(err, &inside):
		return registryAway(phrase.RegistryErrorf(image, `%s %w; if that is a part of the registry, add [host.%.200q] with capabilities = ["push"] to %s`,
			at, inside, inside.origin, filepath.Join(hostsfile.DefaultDir, at, hostsfile.Name)))
	case errors.As(err, &late):
		return registryAway(phrase.RegistryErrorf(image, "%w", late))
	case errors.As(err, &limit):
		return registryAway(phrase.RegistryErrorf(image, "%w; a user who is logged in may pull more: %s", limit, phrase.RegistryLoginHint(at)))
	case errors.As(err, &store):
		return registryAway(phrase.RegistryErrorf(image, "%s keeps its layers in a store, and %w", at, store))
	case errors.As(err, &dialed) && dialed.Op == "dial" && dialed.Net != "unix":
		return registryAway(phrase.RegistryErrorf(image, "%s cannot be reached: %w", at, dialed))
	case errors.As(err, &status):
		return answerError(ref, creds, statusError{host: hostOf(status.RequestURL), code: status.StatusCode, message: explanation(status.Body)})
	case errors.Is(err, docker.ErrInvalidAuthorization):
		return answerError(ref, creds, statusError{host: at, code: http.StatusUnauthorized})
	case errors.As(err, &asked):
		return registryAway(phrase.RegistryErrorf(image, "%s: request to %s: %w%s", at, hostOf(asked.URL), queriesRemoved{asked.Err}, tlsHint(at, asked)))
	case isBroken(err):
		return registryAway(fmt.Errorf("image %s: the download from registry %s has stopped: %w", image, at, err))
	case errdefs.IsNotFound(err) && strings.Contains(err.Error(), fetchFailed):
		return registryAway(phrase.UnusableImage(image, at, errPartMissing))
	case exec.Unavailable(err):
		return fmt.Errorf("pull image %s: %w: %w", ref, exec.ErrUnavailable, err)
	case errdefs.IsNotFound(err):
		if strings.Contains(err.Error(), "no match for platform") {
			return taskstate.Reject(phrase.UnusableImage(image, at, fmt.Errorf("not for %s", platforms.Format(hostPlatform()))))
		}
		return taskstate.Reject(missingError{phrase.MissingImage(image, at)})
	default:
		return taskstate.Reject(fmt.Errorf("image %s: %w", image, queriesRemoved{err}))
	}
}

// answerError returns the rejection for an answer of a registry, of one of its mirrors or of its service for tokens.
func answerError(ref string, creds credentials, answer statusError) error {
	at, image := registryOf(ref), shortReference(ref)
	switch {
	case answer.code == http.StatusUnauthorized || answer.code == http.StatusForbidden:
		return taskstate.Reject(refusalError{phrase.RefusedPull(image, at, creds.refusalText(at, answer))})
	case answer.host == at:
		return registryAway(phrase.RegistryErrorf(image, "%w", answer))
	}
	return registryAway(phrase.RegistryErrorf(image, "%s: %w", at, answer))
}

// tlsHint returns the end of the error of a request that a setting in hosts.toml cures; else "".
func tlsHint(registry string, asked *url.Error) string {
	file := filepath.Join(hostsfile.DefaultDir, registry, hostsfile.Name)
	header, _ := errors.AsType[tls.RecordHeaderError](asked)
	switch {
	case errors.Is(asked, http.ErrSchemeMismatch) || string(header.RecordHeader[:]) == "HTTP/":
		return fmt.Sprintf(`; to allow plain HTTP, write server = "http://%s" into %s on each node`, hostOf(asked.URL), file)
	case errors.As(asked, new(x509.UnknownAuthorityError)):
		return fmt.Sprintf(`; to trust its CA, add it to the system and restart the daemon, or write ca = "FILE" into %s on each node`, file)
	}
	return ""
}

// hostOf returns the host of a URL, with its port.
func hostOf(address string) string {
	if u, err := url.Parse(address); err == nil && u.Host != "" {
		return u.Host
	}
	return "an unknown host"
}

// query matches the query of a URL in a text.
var query = lazy.Regexp(`\?[^\s"=]*=[^\s"]*`)

// withoutQueries returns a text of another program without the queries of URLs, which can have signatures.
func withoutQueries(text string) string { return query().ReplaceAllString(text, "") }

// queriesRemoved is an error whose message has passed withoutQueries.
type queriesRemoved struct{ error }

func (q queriesRemoved) Error() string { return withoutQueries(q.error.Error()) }
func (q queriesRemoved) Unwrap() error { return q.error }
