package containerd

import (
	"strings"
	"testing"

	"github.com/containerd/containerd/v2/pkg/labels"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// containerd refuses labels of more than 4096 bytes, and with them the container. Docker has no such limit.
func TestContainerdAcceptsTheLabelsOfEveryService(t *testing.T) {
	t.Parallel()
	c := &controller{Runtime: &Runtime{}, spec: exec.Spec{Task: id.New()}}
	service := map[string]string{"traefik.http.routers.web.rule": strings.Repeat("Host(`a.example`)||", 300), "tier": "web"}
	got := c.labels(&modelv1.ContainerSpec{Labels: service}, imagespec.ImageConfig{})
	for key, value := range got {
		if err := labels.Validate(key, value); err != nil {
			t.Error(err)
		}
	}
	if got["tier"] != "web" {
		t.Errorf("the label tier is %q, want web", got["tier"])
	}
}
