package clitest

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/skep-project/skep/agent/access"
	"github.com/skep-project/skep/internal/wait"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// archives has the last archive of images that each node has loaded.
type archives struct {
	// LoadTime is how long a node needs after it has received an archive.
	LoadTime time.Duration

	archivesMu sync.Mutex // guards loaded
	loaded     map[string]string
}

// TakeArchives returns the archive that each node has loaded since the previous call, by host name.
func (a *archives) TakeArchives() map[string]string {
	a.archivesMu.Lock()
	defer a.archivesMu.Unlock()
	loaded := a.loaded
	a.loaded = nil
	return loaded
}

// loadImages returns the side of node n in a load of images. Each archive contains the image app:1.
func (a *archives) loadImages(n byte) func(context.Context, []byte, access.Stream) error {
	return func(ctx context.Context, _ []byte, stream access.Stream) error {
		if err := stream.Send(&controlv1.LoadImageResponse{}); err != nil {
			return err
		}
		var archive []byte
		for m := (&controlv1.LoadImageRequest{}); !m.GetEnd(); archive = append(archive, m.GetData()...) {
			if err := stream.Recv(m); err != nil {
				return err
			}
		}
		wait.Sleep(ctx, a.LoadTime)
		a.archivesMu.Lock()
		if a.loaded == nil {
			a.loaded = map[string]string{}
		}
		a.loaded[fmt.Sprintf("dev%02d", n)] = string(archive)
		a.archivesMu.Unlock()
		return stream.Send(&controlv1.LoadImageResponse{Images: []*controlv1.LoadedImage{{Name: "docker.io/library/app:1"}}})
	}
}
