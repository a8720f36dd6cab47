package images

import (
	"strings"
	"testing"

	"github.com/containerd/containerd/v2/core/remotes/docker"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestCredentialsAreSentOnlyToTheirRegistry(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		image, host string
		auth        *modelv1.RegistryAuth
		want        string // user, secret and bearer
	}{
		{"registry.test:5000/a/b:1", "registry.test:5000", nil, "//"},
		{"registry.test:5000/a/b:1", "registry.test:5000", &modelv1.RegistryAuth{Registry: "registry.test:5000", Username: "u", Password: []byte("p")}, "u/p/"},
		{"registry.test:5000/a/b:1", "registry.test:5000", &modelv1.RegistryAuth{Registry: "registry.test", Username: "u", Password: []byte("p")}, "//"},
		{"registry.test/a", "mirror.test", &modelv1.RegistryAuth{Registry: "registry.test", Username: "u", Password: []byte("p")}, "//"},
		{"registry.test/a", "registry.test", &modelv1.RegistryAuth{Registry: "registry.test", Username: "u", IdentityToken: []byte("t")}, "/t/"},
		{"registry.test/a", "registry.test", &modelv1.RegistryAuth{Registry: "registry.test", Username: "u", Password: []byte("p"), RegistryToken: []byte("b")}, "//b"},
		{"alpine", "registry-1.docker.io", &modelv1.RegistryAuth{Registry: "docker.io", Username: "u", Password: []byte("p")}, "u/p/"},
		{"alpine", "docker.io", &modelv1.RegistryAuth{Registry: "docker.io", Username: "u", Password: []byte("p")}, "u/p/"},
		{"registry.test/a", "docker.io", &modelv1.RegistryAuth{Registry: "registry.test", Username: "u", Password: []byte("p")}, "//"},
	} {
		c := credentialsFor(tt.image, tt.auth)
		user, secret, err := c.forHost(tt.host)
		hosts, herr := c.withBearer(docker.ConfigureDefaultRegistries())(tt.host)
		if err != nil || herr != nil {
			t.Fatal(err, herr)
		}
		bearer := strings.TrimPrefix(hosts[0].Header.Get("Authorization"), "Bearer ")
		if got := user + "/" + secret + "/" + bearer; got != tt.want {
			t.Errorf("%s at %s with %v: %q, want %q", tt.image, tt.host, tt.auth.GetRegistry(), got, tt.want)
		}
	}
}

func TestDifferentCredentialsDoNotShareADownload(t *testing.T) {
	t.Parallel()
	seen := map[string]*modelv1.RegistryAuth{}
	for _, auth := range []*modelv1.RegistryAuth{
		nil,
		{Registry: "r.test", Username: "u", Password: []byte("p")},
		{Registry: "r.test", Username: "up"},
		{Registry: "r.test", Username: "u", Password: []byte("q")},
		{Registry: "r.test", IdentityToken: []byte("p")},
		{Registry: "r.test", RegistryToken: []byte("p")},
	} {
		d := credentialsFor("r.test/a", auth).digest()
		if was, had := seen[d]; had {
			t.Errorf("credentials %v have the same digest as %v", auth, was)
		}
		seen[d] = auth
	}
}
