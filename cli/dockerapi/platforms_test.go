package dockerapi_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-project/skep/cli/clitest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func specWithPlatforms(image, platforms string) string {
	return `{"Name":"web","TaskTemplate":{"ContainerSpec":{"Image":"` + image + `"},"Placement":{"Platforms":` + platforms + `}}}`
}

func swarmOfLevel(level uint32) *clitest.Swarm {
	s := clitest.ThreeManagers().AddNetworks()
	s.Cluster.FeatureLevel = &controlv1.FeatureLevelStatus{Level: level, Available: level, Newest: level}
	return s
}

func (c client) wantPlatforms(s *clitest.Swarm, stored, shown string) {
	c.Helper()
	var got swarm.Service
	c.send("GET", "/services/web", "", &got)
	text, err := json.Marshal(got.Spec.TaskTemplate.Placement.Platforms)
	if have := strings.Join(s.Services[0].GetTemplate().GetPlacement().GetPlatforms(), " "); err != nil || have != stored || string(text) != shown {
		c.Errorf("the platforms are stored as %q and shown as %s (%v), want %q and %s", have, text, err, stored, shown)
	}
}

func TestPlatformsAreStoredAndReturnAsSent(t *testing.T) {
	t.Parallel()
	for sent, want := range map[string]string{
		`[{"Architecture":"x86_64","OS":"linux"},{"Architecture":"unknown","OS":"unknown"}]`: "linux/amd64",
		`[{"Architecture":"aarch64"}]`:                           "linux/arm64",
		`[{"Architecture":"amd64","OS":"linux"},{"OS":"linux"}]`: "",
		`[{"Architecture":"no such thing","OS":"linux"}]`:        "",
	} {
		for level, stored := range map[uint32]string{3: "", 4: want} {
			s := swarmOfLevel(level)
			c := newClient(t, s)
			c.send("POST", "/services/create", specWithPlatforms("app:1", sent), &swarm.ServiceCreateResponse{})
			c.wantPlatforms(s, stored, sent)
		}
	}
}

func TestAnUpdateSendsPlatformsOnlyForTheirImage(t *testing.T) {
	t.Parallel()
	const arm = `[{"Architecture":"arm64","OS":"linux"}]`
	digest := "@sha256:" + strings.Repeat("1", 64)
	for _, tt := range []struct {
		level       uint32 // at the creation
		image, want string
	}{
		{4, "app:1", "linux/arm64"}, {4, "app:2", ""}, {4, "app:2" + digest, "linux/arm64"},
		{3, "app:1", ""}, {3, "app:2", ""}, {3, "app:2" + digest, "linux/arm64"},
	} {
		s := swarmOfLevel(tt.level)
		c := newClient(t, s)
		c.send("POST", "/services/create", specWithPlatforms("app:1", arm), &swarm.ServiceCreateResponse{})
		s.Edit(func(s *clitest.Swarm) { s.Cluster.FeatureLevel.Available = 4 })
		c.send("POST", fmt.Sprint("/services/web/update?version=", s.Services[0].GetService().GetMeta().GetVersion()), specWithPlatforms(tt.image, arm), &swarm.ServiceUpdateResponse{})
		if got := s.Services[0].GetTemplate(); strings.Join(got.GetPlacement().GetPlatforms(), " ") != tt.want || !strings.HasSuffix(got.GetContainer().GetImage(), tt.image) {
			t.Errorf("created at level %d: the template is %v, want %s for %q", tt.level, got, tt.image, tt.want)
		}
	}
}

func TestThePlatformsThatCtlHasStoredAreReturned(t *testing.T) {
	t.Parallel()
	s := swarmOfLevel(4)
	s.Add(&modelv1.ServiceSpec{Name: "web"}, &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "app:1"}, Placement: &modelv1.Placement{Platforms: []string{"linux/arm64"}}})
	newClient(t, s).wantPlatforms(s, "linux/arm64", `[{"Architecture":"arm64","OS":"linux"}]`)
}
