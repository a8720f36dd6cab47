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
	referrers, err := (&referrerLister{host: host, image: image}).list(ctx)
	failure = cmp.Or(failure, err)
	slices.SortStableFunc(referrers, func(a, b imagespec.Descriptor) int { return readingOrder(a) - readingOrder(b) })
	for i, m := range referrers {
		if i == imagetrust.MaxSignatures || len(s.found) >= imagetrust.MaxSignatures {
			s.found = append(s.found, imagetrust.Signature{Flaw: imagetrust.Unread})
			break
		}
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
