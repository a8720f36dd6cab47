package containerd_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/pkg/namespaces"

	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// containerd returns a client of the stand's containerd, and a context with the namespace
// of its containers.
func (th *testHost) containerd() (*client.Client, context.Context) {
	th.t.Helper()
	c, err := client.New(th.Supervisor.Address())
	th.must(err)
	th.t.Cleanup(func() { c.Close() })
	return c, namespaces.WithNamespace(th.ctx, "skep")
}

// names returns the last parts of the images' names.
func names(all []*localv1.Image) []string {
	out := []string{}
	for _, img := range all {
		out = append(out, img.GetName()[strings.LastIndex(img.GetName(), "/")+1:])
	}
	return out
}

func serve(t *testing.T, handle http.HandlerFunc) (address string) {
	server := httptest.NewServer(handle)
	t.Cleanup(server.Close)
	return server.URL
}
