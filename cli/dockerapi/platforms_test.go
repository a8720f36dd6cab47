package dockerapi_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-project/skep/cli/clitest"
)

func specWithPlatforms(image, platforms string) string {
	return `{"Name":"web","TaskTemplate":{"ContainerSpec":{"Image":"` + image + `"},"Placement":{"Platforms":` + platforms + `}}}`
}

func (c client) wantPlatforms(s *clitest.Swarm, stored, shown string) {
	c.Helper()
	var got swarm.Service
	c.send("GET", "/services/web", "", &got)
	text, err := json.Marshal(got.Spec.TaskTemplate.Placement.Platforms)
	if have := strings.Join(s.View("web").GetTemplate().GetPlacement().GetPlatforms(), " "); err != nil || have != stored || string(text) != shown {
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
		inSwarm(t, func(s *clitest.Swarm) {
			c := newClient(s)
			c.send("POST", "/services/create", specWithPlatforms("app:1", sent), &swarm.ServiceCreateResponse{})
			c.wantPlatforms(s, want, sent)
		})
	}
}

func TestAnUpdateSendsPlatformsOnlyForTheirImage(t *testing.T) {
	t.Parallel()
	const arm = `[{"Architecture":"arm64","OS":"linux"}]`
	digest := "@sha256:" + strings.Repeat("1", 64)
	for _, tt := range []struct {
		image, want string
	}{
		{"app:1", "linux/arm64"}, {"app:2", ""}, {"app:2" + digest, "linux/arm64"},
	} {
		inSwarm(t, func(s *clitest.Swarm) {
			c := newClient(s)
			s.Registry.Push("app:2", clitest.Image{Digest: digest[1:], Platforms: []string{"linux/arm64"}})
			c.send("POST", "/services/create", specWithPlatforms("app:1", arm), &swarm.ServiceCreateResponse{})
			c.send("POST", fmt.Sprint("/services/web/update?version=", s.View("web").GetService().GetMeta().GetVersion()), specWithPlatforms(tt.image, arm), &swarm.ServiceUpdateResponse{})
			if got := s.View("web").GetTemplate(); strings.Join(got.GetPlacement().GetPlatforms(), " ") != tt.want || !strings.HasSuffix(got.GetContainer().GetImage(), tt.image) {
				s.Errorf("the template is %v, want %s for %q", got, tt.image, tt.want)
			}
		})
	}
}

func TestThePlatformsThatCtlHasStoredAreReturned(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		s.Registry.Push("app:1", clitest.Image{Digest: someDigest, Platforms: []string{"linux/arm64"}})
		s.Ctl("service create --detach --name web app:1")
		newClient(s).wantPlatforms(s, "linux/arm64", `[{"Architecture":"arm64","OS":"linux"}]`)
	})
}
