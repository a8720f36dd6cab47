package lab

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

// The samples are images of the usual size, for measurements. Each layer has the files of Debian packages. Their only working
// program is /bin/busybox.
const (
	// SampleBase has the two lowest layers of the others.
	SampleBase = "sample-base:1"
	// SamplePython has about 165 MB, which unpack to 570 MB in 27,000 files.
	SamplePython = "sample-python:1"
	// SampleNode has about 170 MB, which unpack to 570 MB in 44,000 files.
	SampleNode = "sample-node:1"
)

var sampleBase = []string{
	"base-files bash coreutils dash apt util-linux findutils grep sed tar gzip perl-base libc-bin tzdata busybox-static",
	"ca-certificates netbase curl",
}

// samples has the packages of each layer.
var samples = map[string][]string{
	SampleBase: sampleBase,
	SamplePython: slices.Concat(sampleBase, []string{
		"python3 python3-pip",
		"libpq5 libxml2 libxslt1.1 libjpeg62-turbo libopenblas0-pthread",
		"python3-django python3-numpy python3-pandas python3-botocore python3-sqlalchemy python3-celery python3-sympy python3-babel",
		"python3-sphinx",
	}),
	SampleNode: slices.Concat(sampleBase, []string{
		"git openssh-client make",
		"nodejs",
		"npm webpack eslint node-babel7 node-lodash node-express node-typescript node-core-js jest",
		"node-moment",
	}),
}

// PushSamples adds the samples to the registry of the lab. The first call on a machine downloads their packages.
func (l *Lab) PushSamples(ctx context.Context) error {
	for name, packages := range samples {
		image, err := l.sample(ctx, packages)
		if err == nil {
			err = l.registry.push(ctx, image, "library/"+name)
		}
		if err != nil {
			return fmt.Errorf("lab: image %s: %w", name, err)
		}
	}
	return nil
}

// sample returns an image, and lets the registry serve its layers from their files.
func (l *Lab) sample(ctx context.Context, packages []string) (v1.Image, error) {
	image, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{OS: "linux", Architecture: runtime.GOARCH, RootFS: v1.RootFS{Type: "layers"}})
	for i := 0; i < len(packages) && err == nil; i++ {
		var layer sampleLayer
		if layer, err = sampleLayerOf(ctx, packages[:i+1]); err == nil {
			l.registry.files.add(layer.digest.String(), layer.file)
			image, err = mutate.AppendLayers(image, layer)
		}
	}
	return image, err
}

type sampleLayer struct {
	v1.Layer
	file   string
	digest v1.Hash
}

// sampleLayers has the layers that this process has read, by file, because their digests take seconds.
var sampleLayers sync.Map

// sampleLayerOf returns the layer with the last list of packages and their dependencies, without what the other lists have. It is
// built once and stored in the cache directory of the user.
func sampleLayerOf(ctx context.Context, packages []string) (layer sampleLayer, err error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return layer, err
	}
	sum, _, _ := v1.SHA256(strings.NewReader(strings.Join(packages, "\n"))) // a string cannot fail
	layer.file = filepath.Join(cache, "skep", "lab-images", "sample-"+sum.Hex[:16]+".tar.gz")
	if known, has := sampleLayers.Load(layer.file); has {
		return known.(sampleLayer), nil // the map has no other type
	}
	if _, err := os.Stat(layer.file); errors.Is(err, fs.ErrNotExist) {
		if err := buildSampleLayer(ctx, layer.file, packages); err != nil {
			return layer, err
		}
	}
	if layer.Layer, err = tarball.LayerFromFile(layer.file); err != nil {
		return layer, err
	}
	if layer.digest, err = layer.Digest(); err == nil {
		sampleLayers.Store(layer.file, layer)
	}
	return layer, err
}

func buildSampleLayer(ctx context.Context, at string, packages []string) (err error) {
	if err := os.MkdirAll(filepath.Dir(at), 0o755); err != nil {
		return err
	}
	dir, err := os.MkdirTemp(filepath.Dir(at), "build-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	below, err := downloadAlone(ctx, dir, strings.Fields(strings.Join(packages[:len(packages)-1], " ")))
	if err != nil {
		return err
	}
	all, err := downloadAlone(ctx, dir, strings.Fields(strings.Join(packages, " ")))
	if err != nil {
		return err
	}
	root, complete := filepath.Join(dir, "root"), filepath.Join(dir, "layer")
	for _, p := range slices.DeleteFunc(all, func(p string) bool { return slices.Contains(below, p) }) {
		if err := commandContext(ctx, "dpkg-deb", "--extract", p, root); err != nil {
			return err
		}
	}
	if err := commandContext(ctx, "tar", "-C", root, "--sort=name", "--numeric-owner", "-czf", complete, "."); err != nil {
		return err
	}
	return os.Rename(complete, at)
}
