package lab

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"math/rand/v2"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// The image of PushNoise has NoiseLayers layers above alpine, each with NoiseFiles files in a directory /noiseN.
const (
	NoiseLayers = 3
	NoiseFiles  = 600
)

// PushNoise adds an image with random files to the registry of the lab. Its layers are large enough for HoldLayers. It returns the
// SHA-256 of "cat /noise*/*".
func (l *Lab) PushNoise(ctx context.Context, ref string) (sum string, err error) {
	all, noise := sha256.New(), rand.NewChaCha8([32]byte{})
	layers := make([]v1.Layer, NoiseLayers)
	for i := range layers {
		dir, data := fmt.Sprint("noise", i), make([]byte, 2*heldLayerBytes/NoiseFiles)
		entries := []entry{directory(dir, 0o755, 0)}
		for n := range NoiseFiles {
			_, _ = noise.Read(data) // neither fails
			_, _ = all.Write(data)
			entries = append(entries, file(fmt.Sprintf("%s/%04d", dir, n), 0o644, string(data)))
		}
		if layers[i], err = layerOf(entries); err != nil {
			return "", err
		}
	}
	image, err := extend(ctx, func(*v1.Config) {}, layers...)
	if err != nil {
		return "", err
	}
	return hex.EncodeToString(all.Sum(nil)), l.registry.push(ctx, image, "library/"+ref)
}
