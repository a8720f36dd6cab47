package images

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"path"
	"slices"
	"sync/atomic"
	"time"

	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/containerd/v2/core/remotes/docker/config"
	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-project/skep/internal/hostsfile"
	"github.com/skep-project/skep/internal/rpc"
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
func (s *Store) resolver(ctx context.Context, creds credentials) remotes.Resolver {
	last := &lastHost{}
	hosts := s.registryHosts(ctx, creds, last)
	return timeoutResolver{Resolver: newResolver(hosts), last: last, alone: newResolver(onlyLast(hosts))}
}

// registryHosts returns the clients for all requests to a registry, with its login and with limits for times and destinations.
func (s *Store) registryHosts(ctx context.Context, creds credentials, last *lastHost) docker.RegistryHosts {
	allowed := &destinations{forTeam: len(rpc.TeamsOf(ctx)) > 0}
	return creds.withBearer(last.among(allowed.allowHosts(hostsfile.Hosts(ctx, config.HostOptions{
		HostDir:     config.HostDirFromRoot(s.cfg.HostsDir),
		Credentials: creds.forHost,
		UpdateClient: func(c *http.Client) error {
			if t, ok := c.Transport.(*http.Transport); ok { // else a copy of a client that already has the limits
				c.Transport = noRetryTransport{rangeTransport{allowed.screen(t)}, &s.limits, creds.digest()}
				t.MaxIdleConnsPerHost = splitConnections
				setTimeouts(t)
			}
			return nil
		},
	}))))
}

func newResolver(hosts docker.RegistryHosts) remotes.Resolver {
	return repositoryResolver{docker.NewResolver(docker.ResolverOptions{Hosts: hosts})}
}

// A repositoryResolver fetches the parts of an image only from its repository. The publisher writes the descriptors, and containerd
// would call their URLs, and use any text of a digest as a path.
type repositoryResolver struct{ remotes.Resolver }

func (r repositoryResolver) Fetcher(ctx context.Context, ref string) (remotes.Fetcher, error) {
	fetcher, err := r.Resolver.Fetcher(ctx, ref)
	if err != nil {
		return nil, err
	}
	return remotes.FetcherFunc(func(ctx context.Context, desc imagespec.Descriptor) (io.ReadCloser, error) {
		if err := desc.Digest.Validate(); err != nil {
			return nil, fmt.Errorf("digest %.100q of one of its parts: %w", desc.Digest, err)
		}
		desc.URLs = nil
		return fetcher.Fetch(ctx, desc)
	}), nil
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
		failure = &url.Error{Op: req.Method, URL: "//" + req.URL.Host, Err: err}
	}
	t.host.failure.Store(failure)
	t.host.unauthorized.Store(err == nil && resp.StatusCode == http.StatusUnauthorized)
	return resp, err
}

// setTimeouts sets the time limits of a transport to a registry.
func setTimeouts(t *http.Transport) {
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
	case err != nil:
		return nil, err
	case resp.StatusCode == http.StatusTooManyRequests:
		defer resp.Body.Close()
		limit := parseRateLimit(resp)
		t.limits.add(key, limit)
		return nil, limit
	case isFromStore(req) && resp.StatusCode >= http.StatusBadRequest && resp.StatusCode != http.StatusUnauthorized:
		defer resp.Body.Close() // not quoted, because it can repeat the signed URL
		return nil, statusError{host: req.URL.Host, code: resp.StatusCode}
	case req.Method == http.MethodHead && needsReason(resp.StatusCode):
		t.addReason(sent, resp)
	}
	return resp, nil
}

// isFromStore reports whether a registry has redirected the request for a part of an image. The URL is then usually a signed one
// of a store, whose errors say nothing about the login.
func isFromStore(req *http.Request) bool {
	first := req
	for first.Response != nil {
		first = first.Response.Request
	}
	return first != req && path.Base(path.Dir(first.URL.Path)) == "blobs"
}

// needsReason reports whether the status of a HEAD request leaves open why the registry does not serve an image. For the status 403,
// containerd asks for the reason itself.
func needsReason(status int) bool {
	switch status {
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound, http.StatusMethodNotAllowed, http.StatusRequestTimeout:
		return false
	}
	return status >= http.StatusBadRequest && status < http.StatusInternalServerError
}

// addReason gives the answer to a HEAD request the body of the same answer to GET.
func (t noRetryTransport) addReason(head *http.Request, answer *http.Response) {
	get := head.Clone(head.Context())
	get.Method = http.MethodGet
	resp, err := t.RoundTripper.RoundTrip(get)
	if err != nil {
		return
	}
	defer resp.Body.Close()
	if body, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer)); err == nil && resp.StatusCode == answer.StatusCode {
		_ = answer.Body.Close() // it is empty
		answer.Body = io.NopCloser(bytes.NewReader(body))
	}
}

// timeoutError is the error of a host that did not answer. pullError checks for it.
type timeoutError struct {
	host  string
	after time.Duration
	// redirectedBy is the host that has sent the request on to host. It may be empty.
	redirectedBy string
}

func (e timeoutError) Error() string {
	who := e.host
	if e.redirectedBy != "" {
		who = fmt.Sprintf("%s redirects to %.200s, which", e.redirectedBy, e.host)
	}
	return fmt.Sprintf("%s did not answer within %v", who, e.after.Round(100*time.Millisecond))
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
