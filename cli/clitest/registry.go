package clitest

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/distribution/reference"

	"github.com/skep-project/skep/internal/imagetrust"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/manager/control"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Registry answers the questions of the manager about images. An image that no test has pushed exists too, but gets no digest.
type Registry struct {
	// Questions counts the questions of the manager.
	Questions atomic.Int64

	mu     sync.Mutex       // guards images
	images map[string]Image // by the full name with the tag, and by that with the digest
}

// An Image is what a registry knows about a tag.
type Image struct {
	// Digest is such as "sha256:11…", and Platforms are such as "linux/arm64".
	Digest    string
	Platforms []string
	// User makes the image private: the registry refuses a question without a login of this user, such as "bee".
	User string
	// Missing lets the registry answer that it does not have the image.
	Missing bool
	// Unreachable lets each question fail at once. With Silent, it gets no answer.
	Unreachable, Silent bool
}

// Push sets the image of a name, such as "app:1". The previous image stays available by its digest.
func (r *Registry) Push(name string, image Image) {
	named := reference.TagNameOnly(must(reference.ParseNormalizedNamed(name)))
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.images == nil {
		r.images = map[string]Image{}
	}
	r.images[named.String()], r.images[named.Name()+"@"+image.Digest] = image, image
}

// connect lets the manager ask r.
func (r *Registry) connect(api *control.Config) {
	api.ResolveImage = func(ctx context.Context, name string, auth *modelv1.RegistryAuth) (string, error) {
		named := must(reference.ParseNormalizedNamed(name)) // the manager has checked it
		if _, isPinned := named.(reference.Digested); isPinned {
			return named.String(), nil
		}
		image, err := r.ask(ctx, named, auth)
		if err != nil || image.Digest == "" {
			return name, err
		}
		return reference.TagNameOnly(named).String() + "@" + image.Digest, nil
	}
	api.ImagePlatforms = func(ctx context.Context, name string, auth *modelv1.RegistryAuth) ([]string, error) {
		image, err := r.ask(ctx, must(reference.ParseNormalizedNamed(name)), auth)
		return image.Platforms, err
	}
	api.FindImage = func(ctx context.Context, image reference.Canonical, auth *modelv1.RegistryAuth, _ bool) ([]imagetrust.Signature, error) {
		_, err := r.ask(ctx, image, auth)
		return nil, err
	}
}

// ask returns an image, or the error that the container runtime of the manager would return.
func (r *Registry) ask(ctx context.Context, named reference.Named, auth *modelv1.RegistryAuth) (Image, error) {
	r.Questions.Add(1)
	key := reference.TagNameOnly(named).String()
	if pinned, is := named.(reference.Digested); is {
		key = fmt.Sprintf("%s@%s", named.Name(), pinned.Digest())
	}
	r.mu.Lock()
	image := r.images[key]
	r.mu.Unlock()
	name, host := reference.FamiliarString(named), reference.Domain(named)
	switch {
	case image.Silent:
		<-ctx.Done()
		return Image{}, ctx.Err()
	case image.Unreachable:
		return Image{}, phrase.RegistryErrorf(name, "%s cannot be reached: connection refused", host)
	case image.User != "" && image.User != auth.GetUsername():
		return Image{}, phrase.RefusedPull(name, host, "")
	case image.Missing:
		return Image{}, phrase.MissingImage(name, host)
	}
	return image, nil
}
