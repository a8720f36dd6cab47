package dockerapi_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/internal/rpc"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

type image struct {
	ID, Os, Architecture  string
	RepoTags, RepoDigests []string
	Config                map[string]any
}

// imageOf returns the image that a container names.
func (c client) imageOf(ref string) (out image) {
	c.Helper()
	var inspected container.InspectResponse
	c.send("GET", "/containers/"+ref+"/json", "", &inspected)
	c.send("GET", "/images/"+inspected.Image+"/json", "", &out)
	return out
}

var someDigest = "sha256:" + strings.Repeat("0", 64)

func TestTheImageOfAContainerIsFoundByItsNames(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddPing()
	s.Tasks[0].Image += "@" + someDigest
	for _, n := range s.Nodes {
		n.Node.Description.Architecture = "x86_64"
	}
	c := newClient(t, s)
	got := c.imageOf("ping.1")
	if got.ID != someDigest || got.Os != "linux" || got.Architecture != "amd64" || got.Config == nil ||
		!slices.Equal(got.RepoTags, []string{"alpine:latest"}) || !slices.Equal(got.RepoDigests, []string{"alpine@" + someDigest}) {
		t.Errorf("got %+v", got)
	}
	for ref, want := range map[string]string{someDigest: someDigest, "alpine@" + someDigest: someDigest, "docker.io/library/alpine:3.20": "alpine:3.20"} {
		if c.send("GET", "/images/"+ref+"/json", "", &got); got.ID != want {
			t.Errorf("%s: image %s, want %s", ref, got.ID, want)
		}
	}
	c.refused(c.send("GET", "/images/alpine:3/json", "", nil), 404, "No such image: alpine:3")
	s.Edit(func(s *clitest.Swarm) { s.Fail["ListTasks"] = []error{rpc.Errorf(errdefs.ErrUnavailable, "no leader")} })
	c.refused(c.send("GET", "/images/alpine:3.20/json", "", nil), 404, "No such image: alpine:3.20: no leader")
}

// TestAnImageDoesNotHideTheServiceWithItsName: "docker inspect" takes the first type of object that has a name.
func TestAnImageDoesNotHideTheServiceWithItsName(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers().AddPing()
	s.Services[0].Service.DockerSpelling = []byte(`{"Spec":{"TaskTemplate":{"ContainerSpec":{"Image":"alpine"}}}}`)
	c := newClient(t, s)
	c.refused(c.send("GET", "/images/alpine/json", "", nil), 404, "No such image: alpine")
	if got := c.imageOf("ping.1"); got.ID != "alpine:latest" {
		t.Errorf("got %+v, want alpine:latest", got)
	}
}

func TestAWorkerHasTheImagesOfItsContainers(t *testing.T) {
	t.Parallel()
	if got := newFakeNode().atSocket(t, modelv1.UserRole_USER_ROLE_DISCOVERY).imageOf("web.1"); got.ID != "nginx:latest" || got.Architecture != "arm64" {
		t.Errorf("got %+v, want nginx:latest for arm64", got)
	}
}
