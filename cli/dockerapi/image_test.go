package dockerapi_test

import (
	"encoding/base64"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/registry"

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
	inSwarm(t, func(s *clitest.Swarm) {
		s.Registry.Push("alpine", clitest.Image{Digest: someDigest})
		s.AddPing("")
		s.Ctl("service create --quiet --update-monitor 1ms --name old alpine:3.20")
		c := newClient(s)
		got := c.imageOf("ping.1")
		if got.ID != someDigest || got.Os != "linux" || got.Architecture != "amd64" || got.Config == nil ||
			!slices.Equal(got.RepoTags, []string{"alpine:latest"}) || !slices.Equal(got.RepoDigests, []string{"alpine@" + someDigest}) {
			s.Errorf("got %+v", got)
		}
		for ref, want := range map[string]string{someDigest: someDigest, "alpine@" + someDigest: someDigest, "docker.io/library/alpine:3.20": "alpine:3.20"} {
			if c.send("GET", "/images/"+ref+"/json", "", &got); got.ID != want {
				s.Errorf("%s: image %s, want %s", ref, got.ID, want)
			}
		}
		c.refused(c.send("GET", "/images/alpine:3/json", "", nil), 404, "No such image: alpine:3")
		s.Fail("ListTasks", rpc.Errorf(errdefs.ErrUnavailable, "no leader"))
		c.refused(c.send("GET", "/images/alpine:3.20/json", "", nil), 404, "No such image: alpine:3.20: no leader")
	})
}

// TestAnImageDoesNotHideTheServiceWithItsName: "docker inspect" takes the first type of object that has a name.
func TestAnImageDoesNotHideTheServiceWithItsName(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		c := newClient(s)
		c.send("POST", "/services/create", `{"Name":"ping","TaskTemplate":{"ContainerSpec":{"Image":"alpine"}}}`, new(any))
		time.Sleep(time.Second)
		c.refused(c.send("GET", "/images/alpine/json", "", nil), 404, "No such image: alpine")
		if got := c.imageOf("ping.1"); got.ID != "alpine:latest" {
			s.Errorf("got %+v, want alpine:latest", got)
		}
	})
}

func TestAWorkerHasTheImagesOfItsContainers(t *testing.T) {
	t.Parallel()
	if got := newFakeNode().atSocket(t, modelv1.UserRole_USER_ROLE_DISCOVERY).imageOf("web.1"); got.ID != "nginx:latest" || got.Architecture != "arm64" {
		t.Errorf("got %+v, want nginx:latest for arm64", got)
	}
}

func TestAPullAnswersWithTheDigestOrTheErrorOfTheRegistry(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		s.Registry.Push("r.test/web:1", clitest.Image{Digest: someDigest})
		s.Registry.Push("busybox", clitest.Image{Digest: someDigest})
		s.Registry.Push("r.test/db:1", clitest.Image{Digest: someDigest, User: "bee"})
		c := newClient(s)
		for query, name := range map[string]string{
			"fromImage=r.test/web&tag=1": "r.test/web:1", "fromImage=r.test/web:1": "r.test/web:1", "fromImage=r.test/web:2&tag=1": "r.test/web:1",
			"fromImage=busybox&tag=": "busybox:latest", "fromImage=busybox&tag=" + someDigest: "busybox@" + someDigest,
		} {
			want := `{"status":"Digest: ` + someDigest + `"}` + "\n" + `{"status":"Status: Found ` + name + `; the nodes pull it when their tasks need it"}` + "\n"
			if w := c.send("POST", "/images/create?"+query, "", nil); w.Code != 200 || w.Body.String() != want {
				s.Errorf("%s: %d %s, want %s", query, w.Code, w.Body, want)
			}
		}
		c.refused(c.send("POST", "/images/create?fromImage=r.test/db&tag=1", "", nil), 400, "registry r.test refuses")
		for _, query := range []string{"fromImage=Web", "fromImage=web&tag=a/b", "fromImage=web&tag=sha256:0"} {
			c.refused(c.send("POST", "/images/create?"+query, "", nil), 400, "invalid")
		}

		r := httptest.NewRequestWithContext(s.Context(), "POST", "/images/create?fromImage=r.test/db&tag=1", nil)
		r.Header.Set(registry.AuthHeader, base64.URLEncoding.EncodeToString([]byte(`{"username":"bee","password":"honey"}`)))
		w := httptest.NewRecorder()
		if c.handler.ServeHTTP(w, r); w.Code != 200 || !strings.Contains(w.Body.String(), someDigest) {
			s.Errorf("with the login: %d %s", w.Code, w.Body)
		}
	})
}

// TestAWorkerAsksRegistriesItself: Portainer sends these requests to its agent on any node.
func TestAWorkerAsksRegistriesItself(t *testing.T) {
	t.Parallel()
	c := newFakeNode().atSocket(t, modelv1.UserRole_USER_ROLE_OPERATOR)
	if w := c.send("POST", "/images/create?fromImage=r.test/web&tag=1", "", nil); w.Code != 200 || !strings.Contains(w.Body.String(), someDigest) {
		t.Errorf("pull: %d %s", w.Code, w.Body)
	}
	c.refused(c.send("POST", "/images/create?fromImage=r.test/web&tag=2", "", nil), 400, "no such image r.test/web:2")
	var got registry.DistributionInspect
	if c.send("GET", "/distribution/r.test/web:1/json", "", &got); got.Descriptor.Digest.String() != someDigest || len(got.Platforms) != 1 {
		t.Errorf("distribution: %+v", got)
	}
}
