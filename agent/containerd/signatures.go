package containerd

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-project/skep/internal/imagetrust"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// bundleType begins the media type of the layer with a signature of cosign 3.
	bundleType = "application/vnd.dev.sigstore.bundle"
	// signatureAnnotation has the signature of a layer of cosign 2. That of an identity also has the other two.
	signatureAnnotation   = "dev.cosignproject.cosign/signature"
	certificateAnnotation = "dev.sigstore.cosign/certificate"
	logEntryAnnotation    = "dev.sigstore.cosign/bundle"
	// predicateAnnotation has the type of the statement in a bundle, in the lists of some registries.
	predicateAnnotation = "dev.sigstore.bundle.predicateType"
)

// FindImage returns an error unless the repository of an image has its digest. With withSignatures, it also returns what
// cosign has stored beside the image. auth may be nil.
func (r *Runtime) FindImage(ctx context.Context, image reference.Canonical, auth *modelv1.RegistryAuth, withSignatures bool) (found []imagetrust.Signature, err error) {
	ctx, ref := r.withNamespace(ctx), imagetrust.Pinned(image)
	err = r.askRegistry(ctx, ref, auth, func(creds credentials) error {
		resolver := r.resolver(ctx, creds)
		name, desc, err := resolver.Resolve(ctx, ref)
		if err != nil {
			return err
		}
		if !images.IsManifestType(desc.MediaType) && !images.IsIndexType(desc.MediaType) { // containerd also finds a blob with the digest
			return errdefs.ErrNotFound
		}
		if !withSignatures {
			return nil
		}
		s := signatureReader{resolver: resolver}
		if s.registry, err = resolver.Fetcher(ctx, name); err == nil {
			err = s.readAll(ctx, image)
		}
		found = s.found
		return err
	})
	return found, err
}

// A signatureReader collects the signatures of one image. What is damaged becomes a signature with a flaw, so that it hides no
// other one. Only a failure of the registry is an error.
type signatureReader struct {
	resolver remotes.Resolver
	registry remotes.Fetcher
	found    []imagetrust.Signature
}

// readAll reads the tag of cosign 2, and then the referrers, where cosign 3 writes.
func (s *signatureReader) readAll(ctx context.Context, image reference.Canonical) error {
	var manifests []imagespec.Descriptor
	_, tagged, err := s.resolver.Resolve(ctx, image.Name()+":"+strings.Replace(image.Digest().String(), ":", "-", 1)+".sig")
	if err == nil {
		manifests = append(manifests, tagged)
	} else if !errdefs.IsNotFound(err) {
		return err
	}
	if registry, ok := s.registry.(remotes.ReferrersFetcher); ok {
		referrers, err := registry.FetchReferrers(ctx, image.Digest()) // by the API, or else by a tag
		if err != nil && len(manifests) == 0 {
			return err
		}
		slices.SortStableFunc(referrers, func(a, b imagespec.Descriptor) int { return readingOrder(a) - readingOrder(b) })
		manifests = append(manifests, referrers...)
	}
	for i, m := range manifests {
		if i == imagetrust.MaxSignatures || len(s.found) >= imagetrust.MaxSignatures {
			s.found = append(s.found, imagetrust.Signature{Flaw: imagetrust.Unread})
			return nil
		}
		if err := s.readManifest(ctx, m); err != nil {
			return err
		}
	}
	return nil
}

// readingOrder puts the referrers first that can be signatures, so that the daily reports of a scanner push none beyond the limit.
func readingOrder(referrer imagespec.Descriptor) int {
	kind, predicate := referrer.ArtifactType, referrer.Annotations[predicateAnnotation]
	if (kind == "" || kind == imagespec.MediaTypeEmptyJSON || strings.HasPrefix(kind, bundleType)) && (predicate == "" || imagetrust.Approves(predicate)) {
		return 0
	}
	return 1
}

// readManifest reads the signatures in the layers of a manifest. The type of a layer decides, because some lists of referrers
// have a wrong artifact type.
func (s *signatureReader) readManifest(ctx context.Context, desc imagespec.Descriptor) error {
	text, flaw, err := s.fetch(ctx, desc)
	var manifest imagespec.Manifest
	if flaw == "" && json.Unmarshal(text, &manifest) != nil {
		flaw = imagetrust.Malformed
	}
	if err != nil || flaw != "" {
		s.found = append(s.found, imagetrust.Signature{Flaw: flaw})
		return err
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
				return err
			}
		}
		s.found = append(s.found, one)
	}
	return nil
}

// fetch returns a manifest or a layer. It ignores the URLs in the descriptor, with which the publisher of an image could make a
// manager call any server.
func (s *signatureReader) fetch(ctx context.Context, desc imagespec.Descriptor) ([]byte, imagetrust.Flaw, error) {
	switch {
	case desc.Size > imagetrust.MaxSignatureBytes:
		return nil, imagetrust.TooLarge, nil
	case desc.Size <= 0, desc.Digest.Validate() != nil:
		return nil, imagetrust.Malformed, nil
	}
	var data []byte
	body, err := s.registry.Fetch(ctx, imagespec.Descriptor{MediaType: desc.MediaType, Digest: desc.Digest, Size: desc.Size})
	if err == nil {
		data, err = io.ReadAll(io.LimitReader(body, desc.Size))
		err = errors.Join(err, body.Close())
	}
	switch {
	case errdefs.IsNotFound(err):
		return nil, imagetrust.Missing, nil
	case errors.Is(err, io.ErrUnexpectedEOF), errdefs.IsFailedPrecondition(err): // the size is wrong
		return nil, imagetrust.Malformed, nil
	}
	return data, "", err
}
