package lab

import (
	"context"
	"os"
	"path/filepath"
	"runtime"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

// PushStaticProgram adds an image to the registry of the lab whose only file is the program at path, as its entrypoint.
func (l *Lab) PushStaticProgram(ctx context.Context, path, ref string) error {
	program, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	layer, err := layerOf([]entry{file(filepath.Base(path), 0o755, string(program))})
	if err != nil {
		return err
	}
	return l.pushLayer(ctx, layer, "/"+filepath.Base(path), ref)
}

// PushRootFS adds an image to the registry of the lab whose files are those of a tar archive, as "docker export" writes it.
func (l *Lab) PushRootFS(ctx context.Context, archive, entrypoint, ref string) error {
	layer, err := tarball.LayerFromFile(archive, tarball.WithCompressedCaching)
	if err != nil {
		return err
	}
	return l.pushLayer(ctx, layer, entrypoint, ref)
}

func (l *Lab) pushLayer(ctx context.Context, layer v1.Layer, entrypoint, ref string) error {
	image, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{
		OS: "linux", Architecture: runtime.GOARCH, RootFS: v1.RootFS{Type: "layers"}, Config: v1.Config{Entrypoint: []string{entrypoint}},
	})
	if err != nil {
		return err
	}
	if image, err = mutate.AppendLayers(image, layer); err != nil {
		return err
	}
	return l.registry.push(ctx, image, ref)
}
