package images_test

import (
	"context"
	"net/http"
	"testing"

	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"github.com/skep-project/skep/agent/containerd/containerdtest"
	"github.com/skep-project/skep/agent/exec"
)

// halfBody interrupts a response after a number of bytes, until mayFinish is closed.
type halfBody struct {
	http.ResponseWriter
	left      int
	mayFinish <-chan struct{}
}

func (b *halfBody) Write(p []byte) (int, error) {
	first, err := b.ResponseWriter.Write(p[:min(b.left, len(p))])
	if b.left -= first; err != nil || first == len(p) {
		return first, err
	}
	if err := http.NewResponseController(b.ResponseWriter).Flush(); err != nil {
		return first, err
	}
	<-b.mayFinish
	rest, err := b.ResponseWriter.Write(p[first:])
	return first + rest, err
}

func TestTheProgressOfAPullIsKnown(t *testing.T) {
	th := newTestHost(t)
	const size = 8 << 20 // containerd writes parts of 1 MiB
	layer, err := random.Layer(size, types.DockerLayer)
	th.must(err)
	image, err := mutate.AppendLayers(containerdtest.Busybox(t, nil), layer)
	th.must(err)
	digest, err := layer.Digest()
	th.must(err)
	mayFinish, finish := context.WithCancel(t.Context()) // a failed test must end the response, too
	server := containerdtest.NewRegistry(t, func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodGet && r.URL.Path == "/v2/app/blobs/"+digest.String() {
				w = &halfBody{ResponseWriter: w, left: size / 2, mayFinish: mayFinish.Done()}
			}
			next.ServeHTTP(w, r)
		})
	})
	containerdtest.Alias(t, th.HostsDir, "slow.test", server.URL)
	containerdtest.Push(t, server, "app:1", image)
	layers, err := image.Layers()
	th.must(err)
	small, err := layers[0].Size()
	th.must(err)
	large, err := layer.Size()
	th.must(err)

	pulls := func() []exec.Pull {
		found, err := th.runtime.Pulls(th.ctx)
		th.must(err)
		return found
	}
	if found := pulls(); len(found) != 0 {
		t.Errorf("pulls %v, want none", found)
	}
	prepared := make(chan error, 1)
	go func() { prepared <- th.runtime.Task(th.spec(imageTemplate("slow.test/app:1"))).Prepare(th.ctx) }()
	th.eventually("half of the large layer has arrived", func() bool {
		found := pulls()
		return len(found) == 1 && found[0].Received >= uint64(small+size/2-(1<<20))
	})
	got := pulls()[0]
	if got.Image != "slow.test/app:1" || got.Total != uint64(small+large) || got.Received > uint64(small+size/2) {
		t.Errorf("got %+v, want about half of %d bytes of slow.test/app:1", got, small+large)
	}
	finish()
	th.must(<-prepared)
	if found := pulls(); len(found) != 0 {
		t.Errorf("pulls after the end: %v, want none", found)
	}
}
