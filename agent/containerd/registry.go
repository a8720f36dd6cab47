package containerd

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/containerd/v2/core/remotes/docker/config"
	remoteerrors "github.com/containerd/containerd/v2/core/remotes/errors"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-project/skep/agent/exec"
)

// The time limits of a registry: to accept a connection and to finish the TLS handshake
// (both are containerd's defaults), to answer whether it has an image, to begin any other
// answer, and between two pieces of a download. A caching proxy begins to send a layer
// only when it has the whole layer.
//
// For the question whether a host has an image, the limits are shorter: a mirror that is down
// must leave time for the other hosts. The last host has more time, see lastHost: lastDialTimeout
// includes the 5 seconds after which a resolver asks its second name server.
const (
	dialTimeout          = 30 * time.Second
	existenceDialTimeout = 2 * time.Second
	lastDialTimeout      = 10 * time.Second
	tlsTimeout           = 10 * time.Second
	answerTimeout        = 5 * time.Second
	firstByteTimeout     = 60 * time.Second
	idleTimeout          = 65 * time.Second // longer than firstByteTimeout, during which the same connection is idle
)

// resolveTimeout limits the search for an image on all of its mirrors. The last one has all of firstByteTimeout.
const resolveTimeout = firstByteTimeout + 10*time.Second

// timeoutResolver is a resolver with a time limit of resolveTimeout.
type timeoutResolver struct {
	remotes.Resolver
	last *lastHost
	// alone asks only the last host.
	alone remotes.Resolver
}

func (r timeoutResolver) Resolve(ctx context.Context, ref string) (string, imagespec.Descriptor, error) {
	late := timeoutError{host: registryOf(ref), after: resolveTimeout}
	ctx, stop := context.WithTimeoutCause(ctx, resolveTimeout, late)
	defer stop()
	name, desc, err := r.Resolver.Resolve(ctx, ref)
	if errdefs.IsNotFound(err) { // that can be the answer of a mirror alone
		if failure := r.last.failure.Load(); failure != nil {
			err = failure
		} else if r.last.unauthorized.Load() { // containerd has dropped the reason
			name, desc, err = r.alone.Resolve(ctx, ref)
		}
	}
	if err != nil && errors.Is(context.Cause(ctx), late) {
		err = errors.Join(late, err)
	}
	return name, desc, err
}

// resolver returns a resolver that uses containerd's hosts.toml files.
func (r *Runtime) resolver(ctx context.Context, creds credentials) remotes.Resolver {
	last := &lastHost{}
	hosts := creds.withBearer(last.among(registryHosts(ctx, config.HostOptions{
		HostDir:      config.HostDirFromRoot(r.cfg.HostsDir),
		Credentials:  creds.forHost,
		UpdateClient: func(c *http.Client) error { return withTimeouts(c, &r.limits, creds.digest()) },
	})))
	return timeoutResolver{
		Resolver: docker.NewResolver(docker.ResolverOptions{Hosts: hosts}), last: last,
		alone: docker.NewResolver(docker.ResolverOptions{Hosts: onlyLast(hosts)}),
	}
}

// A lastHost is the last host that knows the images of a registry. It has more time to answer
// whether it has an image: there is no other host to ask, and a caching proxy first asks the original registry.
type lastHost struct {
	// failure is why the latest request got no answer; nil if it got one.
	failure atomic.Pointer[url.Error]
	// unauthorized is true if the latest answer asked for a login: that was refused, or its service did not answer.
	unauthorized atomic.Bool
}

// toLastHost is the context key of the requests of a lastHost.
type toLastHost struct{}

// among returns the hosts, with the requests to the last one passing through l.
func (l *lastHost) among(hosts docker.RegistryHosts) docker.RegistryHosts {
	return func(registry string) ([]docker.RegistryHost, error) {
		found, err := hosts(registry)
		for i := len(found) - 1; i >= 0; i-- {
			if found[i].Capabilities.Has(docker.HostCapabilityResolve) {
				c := *found[i].Client // other hosts can share it
				c.Transport, found[i].Client = lastTransport{c.Transport, l}, &c
				break
			}
		}
		return found, err
	}
}

// onlyLast returns the host that among has chosen, without the others.
func onlyLast(hosts docker.RegistryHosts) docker.RegistryHosts {
	return func(registry string) ([]docker.RegistryHost, error) {
		found, err := hosts(registry)
		return slices.DeleteFunc(found, func(h docker.RegistryHost) bool {
			_, last := h.Client.Transport.(lastTransport)
			return !last
		}), err
	}
}

type lastTransport struct {
	http.RoundTripper
	host *lastHost
}

func (t lastTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := t.RoundTripper.RoundTrip(req.WithContext(context.WithValue(req.Context(), toLastHost{}, true)))
	var failure *url.Error
	if err != nil {
		failure = &url.Error{Op: req.Method, URL: req.URL.Host, Err: err}
	}
	t.host.failure.Store(failure)
	t.host.unauthorized.Store(err == nil && resp.StatusCode == http.StatusUnauthorized)
	return resp, err
}

// withTimeouts adds time limits to a registry client. It also makes the client respect the
// registry's rate limits, which depend on the credentials.
func withTimeouts(c *http.Client, limits *rateLimits, credentials string) error {
	t, ok := c.Transport.(*http.Transport)
	if !ok {
		return nil // a copy of a client that already has the limits
	}
	dial := t.DialContext
	t.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		timeout, checks := ctx.Value(existenceCheck{}).(time.Duration)
		if !checks {
			timeout = dialTimeout
		}
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return idleConn{conn}, nil
	}
	t.TLSHandshakeTimeout = tlsTimeout
	t.ResponseHeaderTimeout = firstByteTimeout
	c.Transport = noRetryTransport{t, limits, credentials}
	return nil
}

// existenceCheck is the context key of requests that ask whether a host has an image. Its value limits their connection attempt.
type existenceCheck struct{}

// idleConn is a connection whose reads fail after idleTimeout without data.
type idleConn struct{ net.Conn }

func (c idleConn) Read(p []byte) (int, error) {
	if err := c.SetReadDeadline(time.Now().Add(idleTimeout)); err != nil {
		return 0, err
	}
	return c.Conn.Read(p)
}

// noRetryTransport replaces timeouts and rate limit responses by other errors, because the resolver
// would repeat such requests up to five times without a pause. See retry.
type noRetryTransport struct {
	http.RoundTripper
	limits      *rateLimits
	credentials string // identifies the user
}

func (t noRetryTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	key := req.URL.Host + " " + t.credentials
	if limit, holds := t.limits.get(key); holds {
		return nil, limit
	}
	begin, sent := time.Now(), req
	if req.Method == http.MethodHead { // asks whether an image exists; the answer has no body that the deadline could interrupt
		connect, answer := existenceDialTimeout, answerTimeout
		if req.Context().Value(toLastHost{}) != nil {
			connect, answer = lastDialTimeout, firstByteTimeout
		}
		ctx, stop := context.WithTimeout(context.WithValue(req.Context(), existenceCheck{}, connect), answer)
		defer stop()
		sent = req.WithContext(ctx)
	}
	resp, err := t.RoundTripper.RoundTrip(sent)
	var timeout interface{ Timeout() bool }
	switch {
	case err != nil && errors.As(err, &timeout) && timeout.Timeout() && req.Context().Err() == nil:
		return nil, timeoutError{host: req.URL.Host, after: time.Since(begin)}
	case err == nil && resp.StatusCode == http.StatusTooManyRequests:
		defer resp.Body.Close()
		limit := parseRateLimit(resp)
		t.limits.add(key, limit)
		return nil, limit
	}
	return resp, err
}

// timeoutError is the error of a host that did not answer. pullError checks for it.
type timeoutError struct {
	host  string
	after time.Duration
}

func (e timeoutError) Error() string {
	return fmt.Sprintf("%s did not answer within %v", e.host, e.after.Round(100*time.Millisecond))
}

// A statusError is an answer with the status of an error.
type statusError struct{ code int }

func (e statusError) Error() string {
	return fmt.Sprintf(`answers "%d %s"`, e.code, http.StatusText(e.code))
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

// registryAway returns a rejection that is an awayError, with the same message.
func registryAway(err error) error { return exec.Rejected(awayError{err}) }

// pullError returns an error that explains the registry's answer. Every answer rejects
// the task, so that the orchestrator can choose another node or try later. If containerd
// does not answer or the pull is cancelled, the task is not rejected.
func pullError(ref string, creds credentials, err error) error {
	var (
		late   timeoutError
		limit  rateLimit
		status remoteerrors.ErrUnexpectedStatus
		dialed *net.OpError
		asked  *url.Error
	)
	at, image := registryOf(ref), "image "+shortReference(ref)
	switch {
	case errors.Is(err, context.Canceled):
		return fmt.Errorf("pull image %s: %w", ref, err)
	case errors.As(err, &late):
		return registryAway(fmt.Errorf("%s: registry %w", image, late))
	case errors.As(err, &limit):
		return registryAway(fmt.Errorf("%s: registry %w; a user who is logged in may pull more: %s", image, limit, loginHint(at)))
	case errors.As(err, &dialed) && dialed.Op == "dial" && dialed.Net != "unix":
		return registryAway(fmt.Errorf("%s: registry %s cannot be reached: %w", image, at, dialed))
	case errors.Is(err, docker.ErrInvalidAuthorization), errors.As(err, &status) && isRefusal(status):
		return exec.Rejected(refusalError{fmt.Errorf("%s: registry %s refuses %s", image, at, creds.refusalText(at))})
	case errors.As(err, &status):
		return registryAway(fmt.Errorf("%s: registry %s %w", image, at, statusError{status.StatusCode}))
	case errors.As(err, &asked):
		return registryAway(fmt.Errorf("%s: registry %s: %w", image, at, asked))
	case isBroken(err):
		return registryAway(fmt.Errorf("%s: the download from registry %s has stopped: %w", image, at, err))
	case errdefs.IsNotFound(err) && strings.Contains(err.Error(), fetchFailed):
		return registryAway(fmt.Errorf("%s: registry %s has it, but %w", image, at, errPartMissing))
	case exec.Unavailable(err):
		return fmt.Errorf("pull image %s: %w: %w", ref, exec.ErrUnavailable, err)
	case errdefs.IsNotFound(err):
		if strings.Contains(err.Error(), "no match for platform") {
			return exec.Rejected(fmt.Errorf("%s: registry %s has it, but not for %s", image, at, platforms.DefaultString()))
		}
		return exec.Rejected(missingError{fmt.Errorf("no such %s: registry %s does not have it", image, at)})
	default:
		return exec.Rejected(fmt.Errorf("%s: %w", image, err))
	}
}

// loginHint returns the hint how a service gets credentials for a registry.
func loginHint(registry string) string {
	return fmt.Sprintf(`log in with "docker login %s", then "ctl service update --with-registry-auth SERVICE"`, registry)
}

func isRefusal(s remoteerrors.ErrUnexpectedStatus) bool {
	return s.StatusCode == http.StatusUnauthorized || s.StatusCode == http.StatusForbidden
}

// shortReference returns a reference in its short form for messages, because lists cut off the
// end of a long message.
func shortReference(ref string) string {
	named, err := reference.ParseNormalizedNamed(ref)
	if err != nil {
		return ref
	}
	return reference.FamiliarString(named)
}

// registryOf returns the registry's host in a reference, for messages.
func registryOf(ref string) string {
	named, err := reference.ParseNormalizedNamed(ref)
	if err != nil {
		return "of " + ref
	}
	return reference.Domain(named)
}
