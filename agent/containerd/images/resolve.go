package images

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// ResolveImage asks the image's registry for the current digest of the image, with this
// host's registry settings. It returns name, tag and digest. For an image with several
// platforms, that is the digest of the index. auth may be nil.
func (s *Store) ResolveImage(ctx context.Context, image string, auth *modelv1.RegistryAuth) (string, error) {
	named, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return "", fmt.Errorf("image %q: %w: %w", image, errdefs.ErrInvalidArgument, err)
	}
	if _, has := named.(reference.Digested); has {
		return named.String(), nil
	}
	if named = reference.TagNameOnly(named); named.String() == backupspec.Image {
		return backupspec.Image, nil
	}
	ctx = s.runtime.WithNamespace(ctx)
	var found imagespec.Descriptor
	err = s.askRegistry(ctx, named.String(), auth, func(creds credentials) (err error) {
		_, found, err = s.resolver(ctx, creds).Resolve(ctx, named.String())
		return err
	})
	if err != nil {
		return "", err
	}
	pinned, err := reference.WithDigest(named, found.Digest)
	if err != nil {
		return "", taskstate.Reject(fmt.Errorf("image %s: digest %q: %w", shortReference(image), found.Digest, err))
	}
	return pinned.String(), nil
}

// ImagePlatforms asks the image's registry for the platforms of an image, such as "linux/arm64". auth may be nil.
// The caller must not change the result.
func (s *Store) ImagePlatforms(ctx context.Context, image string, auth *modelv1.RegistryAuth) ([]string, error) {
	named, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return nil, fmt.Errorf("image %q: %w: %w", image, errdefs.ErrInvalidArgument, err)
	}
	ref := reference.TagNameOnly(named).String()
	if ref == backupspec.Image { // each node has it
		return nil, nil
	}
	if known := s.platforms.of(ref); known != nil {
		return known, nil
	}
	ctx = s.runtime.WithNamespace(ctx)
	var out []string
	err = s.askRegistry(ctx, ref, auth, func(creds credentials) error {
		resolver := s.resolver(ctx, creds)
		name, found, err := resolver.Resolve(ctx, ref)
		if err != nil {
			return err
		}
		registry, err := resolver.Fetcher(ctx, name)
		if err != nil {
			return err
		}
		out, err = readPlatforms(ctx, registry, found)
		return err
	})
	if _, fixed := named.(reference.Digested); fixed && err == nil {
		s.platforms.add(ref, out)
	}
	return out, err
}

const (
	// maxKnownImages limits the images in knownPlatforms. One more empties it.
	maxKnownImages = 256
	// maxKnownPlatform limits a platform there, in bytes. An image with a longer one, or with too many for a service, is not kept.
	maxKnownPlatform = 100
)

// knownPlatforms has the platforms of images with a digest, which never change. Registries count each question as a pull, and
// the update of each service with an image can ask again.
type knownPlatforms struct {
	mu      sync.Mutex // guards byImage
	byImage map[string][]string
}

func (k *knownPlatforms) of(image string) []string {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.byImage[image]
}

func (k *knownPlatforms) add(image string, platforms []string) {
	if len(platforms) > clusterspec.MaxPlatforms || slices.ContainsFunc(platforms, func(p string) bool { return len(p) > maxKnownPlatform }) {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.byImage == nil || len(k.byImage) >= maxKnownImages {
		k.byImage = make(map[string][]string)
	}
	k.byImage[image] = platforms
}

// askRegistry runs a question about the image ref that downloads no layers, with the logins and attempts of a pull. auth may be nil.
func (s *Store) askRegistry(ctx context.Context, ref string, auth *modelv1.RegistryAuth, ask func(credentials) error) error {
	return retry(ctx, nil, func() error { return s.withLogin(ctx, ref, credentialsFor(ref, auth), ask) })
}

// readPlatforms reads the platforms of an index, or that of a single image from its configuration. It returns none if
// the index does not name them all.
func readPlatforms(ctx context.Context, registry remotes.Fetcher, image imagespec.Descriptor) (out []string, err error) {
	var manifest struct { // of an index, or of an image
		Manifests []imagespec.Descriptor `json:"manifests"`
		Config    imagespec.Descriptor   `json:"config"`
	}
	if err := fetchJSON(ctx, registry, image, &manifest); err != nil {
		return nil, err
	}
	for _, m := range manifest.Manifests {
		if m.Platform == nil { // a pull takes it on any host
			return nil, nil
		}
		if m.Platform.OS != "unknown" { // the platform of data about the image, such as its signature
			out = append(out, platforms.Format(*m.Platform))
		}
	}
	if len(manifest.Manifests) > 0 {
		return out, nil
	}
	var only imagespec.Platform
	if err := fetchJSON(ctx, registry, manifest.Config, &only); err != nil {
		return nil, err
	}
	return []string{platforms.Format(only)}, nil
}

// maxManifest limits a manifest or a configuration, in bytes, as registries do.
const maxManifest = 4 << 20

func fetchJSON(ctx context.Context, registry remotes.Fetcher, what imagespec.Descriptor, into any) error {
	body, err := registry.Fetch(ctx, what)
	if err != nil {
		return err
	}
	return errors.Join(json.NewDecoder(io.LimitReader(body, maxManifest)).Decode(into), body.Close())
}
