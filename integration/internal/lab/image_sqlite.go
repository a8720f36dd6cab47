package lab

import (
	"context"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// sqlite builds an image with the command sqlite3.
func sqlite(ctx context.Context) (v1.Image, error) {
	program, err := packageLayer(ctx, "sqlite3", "usr/bin/sqlite3")
	if err != nil {
		return nil, err
	}
	return extend(ctx, func(*v1.Config) {}, program)
}
