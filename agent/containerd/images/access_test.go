package images_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/skep-project/skep/agent/containerd/containerdtest"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestALocalImageRunsOnlyForServicesThatMayPullIt(t *testing.T) {
	th := newTestHost(t)
	server := privateRegistry(t)
	host := strings.TrimPrefix(server.URL, "http://")
	containerdtest.Push(t, server, "app:1", containerdtest.Busybox(t, nil), remote.WithAuth(&authn.Basic{Username: "bee", Password: "honey"}))
	login := &modelv1.RegistryAuth{Registry: host, Username: "bee", Password: []byte("honey")}
	expired := &modelv1.RegistryAuth{Registry: host, Username: "bee", Password: []byte("wax")}
	prepare := func(image string, service id.ID, auth *modelv1.RegistryAuth) error {
		spec := th.spec(imageTemplate(image))
		spec.Service, spec.RegistryAuth = service, auth
		return th.runtime.Task(spec).Prepare(th.ctx)
	}
	first, second := id.New(), id.New()
	th.must(prepare(host+"/app:1", first, login))
	for want, auth := range map[string]*modelv1.RegistryAuth{"refuses access without credentials": nil, "refuses user bee": expired} {
		if err := prepare(host+"/app:1", second, auth); !errors.Is(err, taskstate.ErrRejected) || !strings.Contains(err.Error(), want) {
			t.Errorf("a private image for another service: %v, want a rejection because the registry %s", err, want)
		}
	}
	th.must(prepare(host+"/app:1", second, login))

	// Anyone may pull this image. Its first service has a login nevertheless.
	public := containerdtest.NewRegistry(t, nil)
	open := strings.TrimPrefix(public.URL, "http://")
	containerdtest.Push(t, public, "app:1", containerdtest.Busybox(t, nil))
	th.must(prepare(open+"/app:1", first, &modelv1.RegistryAuth{Registry: open, Username: "bee", Password: []byte("honey")}))
	th.must(prepare(open+"/app:1", second, nil))

	server.Close()
	public.Close()
	for _, service := range []id.ID{first, second} {
		th.must(prepare(host+"/app:1", service, expired))
	}
	th.must(prepare(open+"/app:1", id.New(), nil))
	if err := prepare(host+"/app:1", id.New(), login); !errors.Is(err, taskstate.ErrRejected) || !strings.Contains(err.Error(), "cannot be reached") {
		t.Errorf("a private image for a new service without the registry: %v, want a rejection because the registry cannot be reached", err)
	}
}
