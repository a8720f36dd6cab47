package images

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/errdefs"
	"github.com/distribution/reference"

	"github.com/skep-project/skep/internal/imagetrust"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// otherHostsTimeout limits the wait for the other hosts after one has sent signatures, and for the referrers API after a tag has
// had signatures. Then they count as failed.
const otherHostsTimeout = 3 * time.Second

// FindImage returns an error unless the repository of an image has its digest. With withSignatures, it also returns what
// cosign has stored beside the image, in the registry and its mirrors. Signatures together with an error mean that the image
// exists, and can have more of them. auth may be nil.
func (s *Store) FindImage(ctx context.Context, image reference.Canonical, auth *modelv1.RegistryAuth, withSignatures bool) (found []imagetrust.Signature, err error) {
	ctx, ref := s.runtime.WithNamespace(ctx), imagetrust.Pinned(image)
	var incomplete error
	err = s.askRegistry(ctx, ref, auth, func(creds credentials) error {
		if !withSignatures {
			return findManifest(ctx, s.resolver(ctx, creds), image)
		}
		hosts, err := s.registryHosts(ctx, creds, &lastHost{})(reference.Domain(image))
		if err != nil {
			return err
		}
		results := searchHosts(ctx, hosts, image)
		if found, err = mergeSignatures(results), searchFailure(results); err == nil || !slices.ContainsFunc(found, isReadable) {
			return err
		}
		incomplete = pullError(ref, creds, err) // no further attempt, because the caller needs its time to verify them
		return nil
	})
	return found, cmp.Or(err, incomplete)
}

func findManifest(ctx context.Context, resolver remotes.Resolver, image reference.Canonical) error {
	_, desc, err := resolver.Resolve(ctx, imagetrust.Pinned(image))
	if err == nil && !images.IsManifestType(desc.MediaType) && !images.IsIndexType(desc.MediaType) { // containerd also finds a blob with the digest
		return errdefs.ErrNotFound
	}
	return err
}

func isReadable(s imagetrust.Signature) bool { return s.Flaw == "" }

// A hostResult is what one host has of an image.
type hostResult struct {
	// address is the host with its path. A hosts.toml can have it twice, with different settings.
	address  string
	hasImage bool
	found    []imagetrust.Signature
	// failure is why the host can have more.
	failure error
}

// searchHosts asks all hosts for pulls at once, because a mirror can lack a signature and the registry can be out of reach.
func searchHosts(ctx context.Context, hosts []docker.RegistryHost, image reference.Canonical) []hostResult {
	hosts = slices.DeleteFunc(hosts, func(h docker.RegistryHost) bool { return !h.Capabilities.Has(docker.HostCapabilityPull) })
	limited, stop := context.WithCancel(ctx)
	defer stop()
	limitOthers := sync.OnceValue(func() *time.Timer { return time.AfterFunc(otherHostsTimeout, stop) })
	results, begin := make([]hostResult, len(hosts)), time.Now()
	var running sync.WaitGroup
	for i, host := range hosts {
		running.Go(func() {
			results[i] = searchHost(limited, host, image)
			if errors.Is(results[i].failure, context.Canceled) && ctx.Err() == nil {
				late, namesHost := errors.AsType[timeoutError](results[i].failure)
				if !namesHost {
					late = timeoutError{host: host.Host, after: time.Since(begin)}
				}
				results[i].failure = late
			}
			if slices.ContainsFunc(results[i].found, isReadable) {
				limitOthers()
			}
		})
	}
	running.Wait()
	limitOthers().Stop()
	return results
}

func searchHost(ctx context.Context, host docker.RegistryHost, image reference.Canonical) hostResult {
	host.Capabilities |= docker.HostCapabilityResolve // a signature is verified, so its tag needs no trusted host
	resolver := newResolver(func(string) ([]docker.RegistryHost, error) { return []docker.RegistryHost{host}, nil })
	result := hostResult{address: host.Host + host.Path}
	if err := findManifest(ctx, resolver, image); err != nil {
		result.failure = ignoreNotFound(err)
		return result
	}
	s := signatureReader{resolver: resolver}
	result.failure = s.readAll(ctx, host, image)
	result.hasImage, result.found = true, s.found
	return result
}

// searchFailure returns why the image can have more signatures, or that no host has the image. The last result is that of
// the registry itself. If that has the image, a mirror that does not serve the image is no reason.
func searchFailure(results []hostResult) error {
	complete, hasImage := map[string]bool{}, map[string]bool{}
	for _, r := range results {
		complete[r.address] = complete[r.address] || r.failure == nil
		if r.hasImage {
			hasImage[r.address] = true
		}
	}
	var ofOthers error
	for _, r := range slices.Backward(results) {
		switch {
		case complete[r.address]:
		case r.hasImage:
			return r.failure
		case !hasImage[results[len(results)-1].address] && (ofOthers == nil || r.address == results[len(results)-1].address):
			ofOthers = r.failure // of two entries for the registry, the first has its settings
		}
	}
	if ofOthers == nil && len(hasImage) == 0 {
		return errdefs.ErrNotFound
	}
	return ofOthers
}

// mergeSignatures returns the signatures of all hosts without the copies, those of the registry itself first.
func mergeSignatures(results []hostResult) (all []imagetrust.Signature) {
	type key struct {
		content                         [sha256.Size]byte
		detached, certificate, logEntry string
		flaw                            imagetrust.Flaw
	}
	firstHost := map[key]int{}
	for host, r := range slices.Backward(results) {
		for _, s := range r.found {
			k := key{sha256.Sum256(s.Content), s.Detached, s.Certificate, s.LogEntry, s.Flaw}
			if first, seen := firstHost[k]; seen && first != host {
				continue
			}
			if firstHost[k] = host; len(all) >= imagetrust.MaxSignatures {
				s = imagetrust.Signature{Flaw: imagetrust.Unread}
			}
			all = append(all, s)
		}
	}
	return all
}
