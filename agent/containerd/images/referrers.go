package images

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes/docker"
	remoteerrors "github.com/containerd/containerd/v2/core/remotes/errors"
	"github.com/distribution/reference"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-project/skep/internal/lazy"
)

const (
	// maxReferrerPages limits the pages of the referrers API, and maxManifest their bytes together. More is an error.
	maxReferrerPages = 32
	// maxRedirects limits the redirects of one request, and maxChallenges its demands for a login. More is an error.
	maxRedirects, maxChallenges = 10, 3
)

// withoutReferrersAPI are the answers of registries that lack the API. The specification demands 404.
var withoutReferrersAPI = []int{http.StatusNotFound, http.StatusBadRequest, http.StatusMethodNotAllowed, http.StatusNotAcceptable, http.StatusNotImplemented}

// errTagIsImage is the error for a registry that takes the tag of the referrers for the digest, as that of GitLab can.
var errTagIsImage = errors.New(`the registry returns the image in place of the list of its signatures; sign with cosign 2, or with "--new-bundle-format=false --use-signing-config=false"`)

// nextLink matches the address of the next page in a header Link (RFC 8288).
var nextLink = lazy.Regexp(`(?i)<([^>]*)>[^<]*;\s*rel="?next\b`)

// A referrerLister lists the manifests that refer to an image at one host. containerd's FetchReferrers reads only one page, and
// returns an empty list after some failures.
type referrerLister struct {
	host  docker.RegistryHost
	image reference.Canonical
	// received counts the bytes of all lists.
	received int
	// awaited is the server that has got the latest request. After a redirect, it can differ from host.
	awaited string
}

// referrersTag returns the tag with the referrers of an image in a registry without the API.
func referrersTag(image reference.Canonical) string {
	return strings.Replace(image.Digest().String(), ":", "-", 1)
}

// fromTag returns the referrers in the tag, or none if the tag does not exist.
func (l *referrerLister) fromTag(ctx context.Context) ([]imagespec.Descriptor, error) {
	found, _, err := l.page(ctx, l.address("manifests", referrersTag(l.image)))
	if statusOf(err) == http.StatusNotFound {
		return nil, nil
	}
	return found, err
}

// fromAPI returns the referrers that the API lists within limit. With an error, it returns those that it has read. It gives up
// before the deadline of ctx, so that the caller has time to use other signatures, or to report which server was silent.
func (l *referrerLister) fromAPI(ctx context.Context, limit time.Duration) (found []imagespec.Descriptor, hasAPI bool, err error) {
	begin := time.Now()
	if end, ok := ctx.Deadline(); ok {
		limit = min(limit, end.Sub(begin)*9/10)
	}
	limited, stop := context.WithTimeout(ctx, limit)
	defer stop()
	if found, hasAPI, err = l.pages(limited); err != nil && limited.Err() != nil {
		late := timeoutError{host: l.awaited, after: time.Since(begin)}
		if l.awaited != l.host.Host {
			late.redirectedBy = l.host.Host
		}
		err = errors.Join(late, ctx.Err())
	}
	return found, hasAPI, err
}

func (l *referrerLister) pages(ctx context.Context) (found []imagespec.Descriptor, hasAPI bool, _ error) {
	address := l.address("referrers", l.image.Digest().String())
	for i := range maxReferrerPages {
		more, next, err := l.page(ctx, address)
		if i == 0 && slices.Contains(withoutReferrersAPI, statusOf(err)) {
			return nil, false, nil
		}
		if found, address = append(found, more...), next; next == nil {
			return found, true, err
		}
	}
	return found, true, fmt.Errorf("%s lists its referrers on more than %d pages", l.host.Host, maxReferrerPages)
}

// statusOf returns the HTTP status that has caused err, or 0.
func statusOf(err error) int {
	status, _ := errors.AsType[remoteerrors.ErrUnexpectedStatus](err)
	return status.StatusCode
}

func (l *referrerLister) address(kind, name string) *url.URL {
	return &url.URL{Path: path.Join("/", l.host.Path, reference.Path(l.image), kind, name)}
}

// page returns the entries of a list, and the address of the next page, if any.
func (l *referrerLister) page(ctx context.Context, address *url.URL) (_ []imagespec.Descriptor, next *url.URL, _ error) {
	resp, err := l.get(ctx, l.atHost(address))
	if err != nil {
		return nil, nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, nil, remoteerrors.NewUnexpectedStatusErr(resp)
	}
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxManifest+1))
	l.received += len(text)
	var list imagespec.Index
	switch {
	case err != nil:
		return nil, nil, err
	case l.received > maxManifest:
		return nil, nil, fmt.Errorf("%s lists more than %d MiB of referrers", l.host.Host, maxManifest>>20)
	case l.image.Digest().Algorithm().FromBytes(text) == l.image.Digest():
		return nil, nil, errTagIsImage
	case json.Unmarshal(text, &list) != nil:
		return nil, nil, fmt.Errorf("%s sends a malformed list of referrers", l.host.Host)
	}
	if link := nextLink().FindStringSubmatch(strings.Join(resp.Header.Values("Link"), ",")); link != nil {
		if next, err = address.Parse(link[1]); err != nil {
			return list.Manifests, nil, fmt.Errorf("%s sends a malformed link to more referrers", l.host.Host)
		}
	}
	return list.Manifests, next, nil
}

// atHost returns the URL with the path and the query of address at the host, so that a link leads to no other server. A mirror
// gets the name of the registry, as from containerd.
func (l *referrerLister) atHost(address *url.URL) string {
	u := url.URL{Scheme: l.host.Scheme, Host: l.host.Host, Path: address.Path, RawPath: address.RawPath, RawQuery: address.RawQuery}
	if registry := reference.Domain(l.image); l.host.Host != dockerHost(registry) && !u.Query().Has("ns") {
		u.RawQuery = strings.TrimPrefix(u.RawQuery+"&ns="+url.QueryEscape(registry), "&")
	}
	return u.String()
}

// get requests a list, with a login if the host demands one.
func (l *referrerLister) get(ctx context.Context, address string) (*http.Response, error) {
	ctx = docker.ContextWithAppendPullRepositoryScope(ctx, reference.Path(l.image))
	client := *l.host.Client
	client.CheckRedirect = func(req *http.Request, via []*http.Request) error {
		if len(via) > maxRedirects {
			return fmt.Errorf("more than %d redirects", maxRedirects)
		}
		l.awaited = req.URL.Host
		return l.host.Authorizer.Authorize(ctx, req)
	}
	var challenges []*http.Response
	for {
		l.awaited = l.host.Host
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
		if err != nil {
			return nil, err
		}
		maps.Copy(req.Header, l.host.Header)
		req.Header.Set("Accept", imagespec.MediaTypeImageIndex+", "+images.MediaTypeDockerSchema2ManifestList+", */*")
		if err := l.host.Authorizer.Authorize(ctx, req); err != nil {
			return nil, err
		}
		resp, err := client.Do(req)
		if err != nil || resp.StatusCode != http.StatusUnauthorized {
			return resp, err
		}
		if challenges = append(challenges, resp); len(challenges) > maxChallenges || l.host.Authorizer.AddResponses(ctx, challenges) != nil {
			return resp, nil // the caller reports the status
		}
		_ = resp.Body.Close() // nothing was read
	}
}
