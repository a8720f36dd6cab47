package images

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/url"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-project/skep/internal/imagetrust"
)

const (
	// bundleType begins the media type of the layer with a signature of cosign 3.
	bundleType = "application/vnd.dev.sigstore.bundle"
	// referrerType is the artifact type of a signature of cosign 2 that is stored as a referrer.
	referrerType = "application/vnd.dev.cosign.artifact.sig.v1+json"
	// signatureAnnotation has the signature of a layer of cosign 2. That of an identity also has the other two.
	signatureAnnotation   = "dev.cosignproject.cosign/signature"
	certificateAnnotation = "dev.sigstore.cosign/certificate"
	logEntryAnnotation    = "dev.sigstore.cosign/bundle"
	// predicateAnnotation has the type of the statement in a bundle, in the lists of some registries.
	predicateAnnotation = "dev.sigstore.bundle.predicateType"
)

// A signatureReader collects the signatures of one image at one host. What is damaged becomes a signature with a flaw, so that it hides no
// other one. Only a failure of the registry is an error.
type signatureReader struct {
	resolver remotes.Resolver
	registry remotes.Fetcher
	found    []imagetrust.Signature
	// referrers has those that were read. isFull is true after one was left out because of the limit.
	referrers []digest.Digest
	isFull    bool
}

// readAll reads the tag of cosign 2, and then the referrers, where cosign 3 writes. It continues after a failure, and returns the
// first one that can hide a signature.
func (s *signatureReader) readAll(ctx context.Context, host docker.RegistryHost, image reference.Canonical) (failure error) {
	if s.registry, failure = s.resolver.Fetcher(ctx, imagetrust.Pinned(image)); failure != nil {
		return failure
	}
	_, tagged, err := s.resolver.Resolve(ctx, image.Name()+":"+referrersTag(image)+".sig")
	if failure = ignoreNotFound(err); err == nil {
		failure = s.readManifest(ctx, tagged)
	}
	return cmp.Or(failure, s.readReferrers(ctx, &referrerLister{host: host, image: image}))
}

// readReferrers reads the referrers of the tag and of the API, because a copy of a repository can have either. The signatures of the
// tag come first, because the API can redirect to a server that a firewall blocks, as that of GHCR does.
func (s *signatureReader) readReferrers(ctx context.Context, lister *referrerLister) error {
	tagged, tagErr := lister.fromTag(ctx)
	failure := s.readEach(ctx, slices.DeleteFunc(slices.Clone(tagged), func(d imagespec.Descriptor) bool { return !canBeSignature(d) }))
	limit := resolveTimeout
	if slices.ContainsFunc(s.found, isReadable) {
		limit = otherHostsTimeout
	}
	listed, hasAPI, apiErr := lister.fromAPI(ctx, limit)
	if hasAPI && errors.Is(tagErr, errTagIsImage) {
		tagErr = nil
	}
	rest := slices.Concat(listed, tagged)
	slices.SortStableFunc(rest, func(a, b imagespec.Descriptor) int { return readingOrder(a) - readingOrder(b) })
	return cmp.Or(apiErr, tagErr, failure, s.readEach(ctx, rest))
}

// readEach reads the referrers that it has not read before, up to the limit for all of them.
func (s *signatureReader) readEach(ctx context.Context, referrers []imagespec.Descriptor) (failure error) {
	for _, m := range referrers {
		if s.isFull || slices.Contains(s.referrers, m.Digest) {
			continue
		}
		if len(s.referrers) == imagetrust.MaxSignatures || len(s.found) >= imagetrust.MaxSignatures {
			s.found, s.isFull = append(s.found, imagetrust.Signature{Flaw: imagetrust.Unread}), true
			break
		}
		s.referrers = append(s.referrers, m.Digest)
		if err := s.readManifest(ctx, m); canBeSignature(m) { // Harbor refuses an SBOM that has no signature of its own
			failure = cmp.Or(failure, err)
		}
	}
	return failure
}

// readingOrder puts the referrers first that can be signatures, so that the daily reports of a scanner push none beyond the limit.
func readingOrder(referrer imagespec.Descriptor) int {
	if canBeSignature(referrer) {
		return 0
	}
	return 1
}

func canBeSignature(referrer imagespec.Descriptor) bool {
	if predicate := referrer.Annotations[predicateAnnotation]; predicate != "" && !imagetrust.Approves(predicate) {
		return false
	}
	kinds := []string{"", imagespec.MediaTypeEmptyJSON, imagespec.MediaTypeImageConfig, referrerType}
	return slices.Contains(kinds, referrer.ArtifactType) || strings.HasPrefix(referrer.ArtifactType, bundleType)
}

// readManifest reads the signatures in the layers of a manifest. The type of a layer decides, because some lists of referrers
// have a wrong artifact type.
func (s *signatureReader) readManifest(ctx context.Context, desc imagespec.Descriptor) (failure error) {
	text, flaw, err := s.fetch(ctx, desc)
	if err != nil {
		return err
	}
	var manifest imagespec.Manifest
	if flaw == "" && json.Unmarshal(text, &manifest) != nil {
		flaw = imagetrust.Malformed
	}
	if flaw != "" {
		s.found = append(s.found, imagetrust.Signature{Flaw: flaw})
		return nil
	}
	for _, layer := range manifest.Layers {
		one := imagetrust.Signature{
			Detached: layer.Annotations[signatureAnnotation], Certificate: layer.Annotations[certificateAnnotation], LogEntry: layer.Annotations[logEntryAnnotation],
			Flaw: imagetrust.Unread,
		}
		if one.Detached == "" && !strings.HasPrefix(layer.MediaType, bundleType) {
			continue
		}
		if len(s.found) < imagetrust.MaxSignatures {
			if one.Content, one.Flaw, err = s.fetch(ctx, layer); err != nil {
				one.Content, one.Flaw, failure = nil, imagetrust.Missing, cmp.Or(failure, err)
			}
		}
		s.found = append(s.found, one)
	}
	return failure
}

// fetch returns a manifest or a layer.
func (s *signatureReader) fetch(ctx context.Context, desc imagespec.Descriptor) ([]byte, imagetrust.Flaw, error) {
	switch {
	case desc.Size > imagetrust.MaxSignatureBytes:
		return nil, imagetrust.TooLarge, nil
	case desc.Size <= 0, desc.Digest.Validate() != nil:
		return nil, imagetrust.Malformed, nil
	}
	var data []byte
	body, err := s.registry.Fetch(ctx, desc)
	if err == nil {
		data, err = io.ReadAll(io.LimitReader(body, desc.Size))
		err = errors.Join(err, body.Close())
	}
	switch {
	case errdefs.IsNotFound(err):
		return nil, imagetrust.Missing, nil
	case errors.As(err, new(*url.Error)): // the request has had no answer
	case errors.Is(err, io.ErrUnexpectedEOF), errdefs.IsFailedPrecondition(err): // the size is wrong
		return nil, imagetrust.Malformed, nil
	}
	return data, "", err
}
