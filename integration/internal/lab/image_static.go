package lab

import (
	"context"
	"os"
	"path/filepath"
	"runtime"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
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
	image, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{
		OS: "linux", Architecture: runtime.GOARCH, RootFS: v1.RootFS{Type: "layers"}, Config: v1.Config{Entrypoint: []string{"/" + filepath.Base(path)}},
	})
	if err != nil {
		return err
	}
	if image, err = mutate.AppendLayers(image, layer); err != nil {
		return err
	}
	return l.registry.push(ctx, image, ref)
}
