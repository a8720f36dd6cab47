package images

import (
	"context"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/core/remotes"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-project/skep/agent/exec"
)

// Pulls returns the images that are being pulled, except those whose size is not known yet.
func (s *Store) Pulls(ctx context.Context) ([]exec.Pull, error) {
	running := s.downloads.list()
	if len(running) == 0 {
		return nil, nil
	}
	written, err := s.written(ctx)
	if err != nil {
		return nil, s.runtime.WrapError("list pulls", err)
	}
	var out []exec.Pull
	for _, d := range running {
		if p := d.progress(written); p.Total > 0 {
			out = append(out, p)
		}
	}
	return out, nil
}

// written returns the bytes of the unfinished layers, by name.
func (s *Store) written(ctx context.Context) (map[string]int64, error) {
	writing, err := s.client.ContentStore().ListStatuses(s.runtime.WithNamespace(ctx))
	written := make(map[string]int64, len(writing))
	for _, status := range writing {
		written[status.Ref] = status.Offset
	}
	return written, err
}

// receivedTimeout limits the wait for containerd in received.
const receivedTimeout = 10 * time.Second

// received returns the bytes of layers that a pull has. If containerd does not answer, only the finished layers count.
func (s *Store) received(ctx context.Context, d *download) uint64 {
	ctx, stop := context.WithTimeout(ctx, receivedTimeout)
	defer stop()
	written, _ := s.written(ctx)
	return d.progress(written).Received
}

// downloads contains the running pulls. The zero value is ready to use.
type downloads struct {
	mu      sync.Mutex // guards running
	running map[*download]struct{}
}

func (d *downloads) begin(image string) *download {
	x := &download{image: image, layers: map[string]layer{}}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.running == nil {
		d.running = map[*download]struct{}{}
	}
	d.running[x] = struct{}{}
	return x
}

func (d *downloads) end(x *download) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.running, x)
}

func (d *downloads) list() (running []*download) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for x := range d.running {
		running = append(running, x)
	}
	return running
}

// A download is a running pull of an image.
type download struct {
	image string

	mu sync.Mutex // guards layers
	// layers contains the layers that the pull fetches, by the name under which containerd writes them.
	layers map[string]layer
}

type layer struct {
	size int64
	done bool
}

// Expect adds a layer to the total of the pull. A layer of an earlier attempt keeps its progress.
func (d *download) Expect(ctx context.Context, desc imagespec.Descriptor) { d.record(ctx, desc, false) }

// Received counts a layer as complete.
func (d *download) Received(ctx context.Context, desc imagespec.Descriptor) {
	d.record(ctx, desc, true)
}

func (d *download) record(ctx context.Context, desc imagespec.Descriptor, done bool) {
	name := remotes.MakeRefKey(ctx, desc)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.layers[name] = layer{size: desc.Size, done: done || d.layers[name].done}
}

// progress returns the progress of the pull. written has the bytes of unfinished layers, by name.
func (d *download) progress(written map[string]int64) exec.Pull {
	d.mu.Lock()
	defer d.mu.Unlock()
	received, total := int64(0), int64(0)
	for name, l := range d.layers {
		total += l.size
		if l.done {
			received += l.size
		} else {
			received += min(written[name], l.size)
		}
	}
	return exec.Pull{Image: d.image, Received: uint64(received), Total: uint64(total)}
}
