package images_test

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/go-containerregistry/pkg/authn"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/skep-project/skep/agent/containerd/containerdtest"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAnImageOfTheHostRunsWhileItsRegistryIsAway(t *testing.T) {
	th := newTestHost(t)
	var status atomic.Int32 // of all answers; 0: the registry works
	server := containerdtest.NewRegistry(t, func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if code := status.Load(); code != 0 {
				w.WriteHeader(int(code))
				return
			}
			next.ServeHTTP(w, r)
		})
	})
	containerdtest.Alias(t, th.HostsDir, "away.test", server.URL)
	push := func(name string, code int) string {
		return containerdtest.Push(t, server, name, containerdtest.Busybox(t, func(c *v1.Config) { c.Cmd = []string{"sh", "-c", fmt.Sprint("exit ", code)} }))
	}
	runs := func(image string, code int32) {
		t.Helper()
		if end, _ := th.run(imageTemplate("away.test/" + image)); end.Code != code {
			t.Errorf("%s: the image with exit code %d ran, want %d", image, end.Code, code)
		}
	}
	rejected := func(image, want string) {
		t.Helper()
		if err := th.runtime.Task(th.spec(imageTemplate("away.test/" + image))).Prepare(th.ctx); !errors.Is(err, taskstate.ErrRejected) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want a rejection with %q", image, err, want)
		}
	}
	first := push("app:1", 1)
	runs("app:1@"+first, 1)
	runs("app:1@"+push("app:1", 2), 2)
	tagged := push("app:2", 3)
	runs("app:2", 3)
	runs("app:4@"+push("app:4", 4), 4)
	push("app:4", 5)
	unknown := push("app:1", 6)

	status.Store(http.StatusServiceUnavailable)
	runs("app:4", 4)
	status.Store(0)
	runs("app:4", 5)
	status.Store(http.StatusNotFound)
	rejected("app:1", "no such image")
	status.Store(http.StatusForbidden)
	rejected("app:1", "refuses")

	server.Close()
	runs("app:1", 2)
	runs("app@"+first, 1)
	runs("app:2@"+tagged, 3)
	for _, image := range []string{"app:1@" + unknown, "app:2@" + unknown, "app:3", "other:1", "other@" + first} {
		rejected(image, "cannot be reached")
	}
}

func TestAPrivateImageStaysPrivateWhileItsRegistryIsAway(t *testing.T) {
	th := newTestHost(t)
	server := privateRegistry(t)
	host := strings.TrimPrefix(server.URL, "http://")
	digest := containerdtest.Push(t, server, "app:1", containerdtest.Busybox(t, nil), remote.WithAuth(&authn.Basic{Username: "bee", Password: "honey"}))
	prepare := func(image string, service id.ID) error {
		spec := th.spec(imageTemplate(host + image))
		spec.Service, spec.RegistryAuth = service, &modelv1.RegistryAuth{Registry: host, Username: "bee", Password: []byte("honey")}
		return th.runtime.Task(spec).Prepare(th.ctx)
	}
	owner := id.New()
	th.must(prepare("/app:1@"+digest, owner))
	server.Close()
	for _, image := range []string{"/app:1", "/app@" + digest} {
		th.must(prepare(image, owner))
		if err := prepare(image, id.New()); !errors.Is(err, taskstate.ErrRejected) || !strings.Contains(err.Error(), "cannot be reached") {
			t.Errorf("%s for another service: %v, want a rejection because the registry cannot be reached", image, err)
		}
	}
}
