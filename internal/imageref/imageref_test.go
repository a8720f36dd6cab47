package imageref_test

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/imageref"
)

func TestTheShortFormOmitsTheDefaultRegistry(t *testing.T) {
	t.Parallel()
	const digest = "@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
	for _, tt := range []struct {
		in    string
		whole bool
		want  string
	}{
		{"docker.io/library/alpine:3", false, "alpine:3"},
		{"docker.io/library/alpine:3" + digest, false, "alpine:3"},
		{"docker.io/library/alpine:3" + digest, true, "alpine:3" + digest},
		{"registry.example/a/b" + digest, false, "registry.example/a/b" + digest},
		{"registry.example:5000/b" + digest, false, "registry.example:5000/b" + digest},
		{"registry.example/library/b:1", false, "registry.example/library/b:1"},
		{"docker.io/grafana/loki:3", false, "grafana/loki:3"},
		{"docker.io/library/a/b:3", false, "library/a/b:3"},
		{"index.docker.io/library/alpine", false, "alpine"},
		{"library/alpine", false, "alpine"},
		{"Not An Image", false, "Not An Image"},
	} {
		if got := imageref.Short(tt.in, tt.whole); got != tt.want {
			t.Errorf("Short(%q, %v) = %q, want %q", tt.in, tt.whole, got, tt.want)
		}
	}
}

func TestTheRegistryOfAnImage(t *testing.T) {
	t.Parallel()
	for image, want := range map[string]string{
		"alpine": "docker.io", "library/alpine:3": "docker.io", "bee/app": "docker.io", "r.test/app": "r.test",
		"r.test:5000/a/b@sha256:" + strings.Repeat("0", 64): "r.test:5000", "localhost/app": "localhost", "A B": "", "": "",
	} {
		if got := imageref.Registry(image); got != want {
			t.Errorf("%q is pulled from %q, want %q", image, got, want)
		}
	}
}

func FuzzReference(f *testing.F) {
	f.Add("docker.io/library/alpine:3")
	f.Add("r.test:5000/a/b@sha256:" + strings.Repeat("0", 64))
	f.Fuzz(func(t *testing.T, image string) {
		if short := imageref.Short(image, true); !strings.HasSuffix(image, short) {
			t.Errorf("the short form of %q is %q, want an end of the reference", image, short)
		}
		if repository, _ := imageref.Repository(image); imageref.Registry(image) == "" && repository != image {
			t.Errorf("the repository of the invalid reference %q is %q, want the reference", image, repository)
		}
	})
}
