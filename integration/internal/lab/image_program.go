package lab

import (
	"context"
	"debug/elf"
	"os"
	"path/filepath"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// PushProgram adds an image to the registry of the lab: alpine with a program of this machine as its entrypoint. The program
// trusts the root certificates in roots, which is PEM.
func (l *Lab) PushProgram(ctx context.Context, path, roots, ref string) error {
	name := filepath.Base(path)
	files, err := programFiles(ctx, path, "usr/bin/"+name)
	if err != nil {
		return err
	}
	layer, err := layerOf(append(files, file("etc/ssl/certs/ca-certificates.crt", 0o644, roots)))
	if err != nil {
		return err
	}
	image, err := extend(ctx, func(c *v1.Config) { c.Entrypoint, c.Cmd = []string{name}, nil }, layer)
	if err != nil {
		return err
	}
	return l.registry.push(ctx, image, ref)
}

// programFiles returns a program under a name, with its libraries unless it is static.
func programFiles(ctx context.Context, path, name string) ([]entry, error) {
	program, err := elf.Open(path)
	if err != nil {
		return nil, err
	}
	dynamic := program.Section(".interp") != nil
	_ = program.Close() // it was only read
	if dynamic {
		return machinePrograms(ctx, map[string]string{path: name})
	}
	data, err := os.ReadFile(path)
	return []entry{file(name, 0o755, string(data))}, err
}
