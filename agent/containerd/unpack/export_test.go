package unpack

import (
	"bufio"
	"bytes"
	"context"

	"github.com/containerd/containerd/v2/core/mount"
	"github.com/opencontainers/go-digest"
)

// The limits of the package.
const (
	LayersAtOnce  = memoryBudget / layerMemory
	MinEarlyBytes = minEarlyBytes
)

// HasAllMemory reports whether no layer has a part of the budget. It takes the budget.
func (u *Unpacker) HasAllMemory() bool { return u.memory.TryAcquire(memoryBudget) }

// Extract extracts an uncompressed layer to a directory.
func Extract(ctx context.Context, dir string, archive []byte) error {
	var l layer
	l.Diff.Digest = digest.FromBytes(archive)
	return extract(ctx, l, []mount.Mount{{Type: "bind", Source: dir}}, bufio.NewReader(bytes.NewReader(archive)), false)
}
