package lab

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// A program is the image of a real program.
type program struct {
	build func(context.Context) (v1.Image, error)
	tags  []string
}

// baseImages are the names of the image that the registry always has.
var baseImages = []string{"library/alpine:latest", "library/alpine:3", "library/busybox:latest"}

// programs are the images that the registry gets on request. They have the tags of the guides; their
// versions are Debian's.
var programs = map[string]program{
	"nginx":    {nginx, []string{"latest", "alpine", "1", "1.29", "1.30"}},
	"postgres": {postgres, []string{"latest", "17", "17-trixie"}},
	"redis":    {redis, []string{"latest", "7"}},
	"sqlite":   {sqlite, []string{"latest"}},
}

// PushImages adds images of real programs to the registry of the lab: nginx, postgres, redis or sqlite, with or without a tag.
// The first call on a machine downloads Debian packages for all but redis.
func (l *Lab) PushImages(ctx context.Context, names ...string) error {
	return (&Registry{l.registry}).PushImages(ctx, names...)
}

// PushImages is like [Lab.PushImages].
func (r *Registry) PushImages(ctx context.Context, names ...string) error {
	return eachImage(ctx, names, func(image v1.Image, refs []string) error { return r.push(ctx, image, refs...) })
}

// PushImagesTo is like [Lab.PushImages] for another registry, which has no login and no TLS.
func PushImagesTo(ctx context.Context, address string, names ...string) error {
	return (&Registry{&registryServer{address: address}}).PushImages(ctx, names...)
}

// BuildImages downloads what PushImages needs for these images.
func BuildImages(ctx context.Context, names ...string) error {
	return eachImage(ctx, names, func(v1.Image, []string) error { return nil })
}

// eachImage builds images and calls use with each one and its names in the registry.
func eachImage(ctx context.Context, names []string, use func(image v1.Image, refs []string) error) error {
	for _, name := range names {
		p, refs, err := findProgram(name)
		if err != nil {
			return err
		}
		image, err := p.build(ctx)
		if err == nil {
			err = use(image, refs)
		}
		if err != nil {
			return fmt.Errorf("lab: image %s: %w", name, err)
		}
	}
	return nil
}

// findProgram returns the program of an image such as "postgres:17", and all its names in the registry.
func findProgram(image string) (p program, refs []string, err error) {
	name, tag, tagged := strings.Cut(image, ":")
	p, ok := programs[name]
	if !ok {
		return p, nil, fmt.Errorf("no image %q: want one of %s", image, strings.Join(slices.Sorted(maps.Keys(programs)), ", "))
	}
	if tagged && !slices.Contains(p.tags, tag) {
		return p, nil, fmt.Errorf("no image %q: want the tag %s", image, strings.Join(p.tags, " or "))
	}
	for _, tag := range p.tags {
		refs = append(refs, "library/"+name+":"+tag)
	}
	return p, refs, nil
}
