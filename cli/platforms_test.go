package cli_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/internal/rpc"
)

// withPlatforms gives a swarm a registry with the images app:1 and app:2.
func withPlatforms(s *clitest.Swarm) *clitest.Swarm {
	s.Digests = map[string]string{"app:1": "sha256:" + strings.Repeat("1", 64), "app:2": "sha256:" + strings.Repeat("2", 64)}
	s.Platforms = []string{"linux/arm64/v8", "linux/amd64"}
	return s
}

func wantPlatforms(t *testing.T, s *clitest.Swarm, after, want string) {
	t.Helper()
	if got := strings.Join(s.Services[0].GetTemplate().GetPlacement().GetPlatforms(), " "); got != want {
		t.Errorf("after %s the platforms are %q, want %q", after, got, want)
	}
}

func TestAServiceGetsThePlatformsOfEachNewImage(t *testing.T) {
	t.Parallel()
	s := withPlatforms(clitest.ThreeManagers())
	run := func(command, want string) {
		t.Helper()
		check(t, clitest.Run(t, s, strings.Fields("service "+command)...), 0, "")
		wantPlatforms(t, s, command, want)
	}
	run("create -d --name web app:1", "linux/amd64 linux/arm64")
	check(t, clitest.Run(t, s, "service", "inspect", "--pretty", "web"), 0, "linux/amd64, linux/arm64\n")
	check(t, clitest.Run(t, s, "service", "inspect", "--format", "{{json .Spec.TaskTemplate.Placement.Platforms}}", "web"), 0,
		`[{"Architecture":"amd64","OS":"linux"},{"Architecture":"arm64","OS":"linux"}]`)
	s.Platforms = []string{"linux/riscv64"}
	run("update -d --image app:1 web", "linux/amd64 linux/arm64")
	run("update -d --image app:2 web", "linux/riscv64")
	run("update -d --no-resolve-image --image app@"+s.Digests["app:1"]+" web", "")
	run("update -d --image app@"+s.Digests["app:2"]+" web", "linux/riscv64")
	s.Fail["ResolveImage"] = []error{rpc.Errorf(errdefs.ErrFailedPrecondition, "connection refused")}
	run("update -d --image app:1 web", "")
}

func TestPlatformsChangeNoUnchangedStack(t *testing.T) {
	t.Parallel()
	s := newStackTest(t)
	withPlatforms(s.swarm)
	platforms := s.swarm.Platforms
	s.swarm.Platforms = nil
	deploy := func(image, want string, args ...string) {
		t.Helper()
		s.write("shop.yml", "services: {web: {image: '"+image+"'}}")
		check(t, s.run("deploy", append(args, "-d", "shop")...), 0, "")
		wantPlatforms(t, s.swarm, "the deployment of "+image, want)
	}
	deployAgain := func(image, want string) {
		t.Helper()
		deploy(image, want)
		s.wantNoChange()
		if asked := slices.DeleteFunc(s.swarm.Calls, func(call string) bool { return call != "ResolveImage" }); len(asked) != 1 {
			t.Errorf("%d questions for the registry, want only that for the digest", len(asked))
		}
	}
	deploy("app:1", "")
	s.swarm.Platforms = platforms
	deployAgain("app:1", "")
	deploy("app:2", "linux/amd64 linux/arm64")
	deployAgain("app:2", "linux/amd64 linux/arm64")
	deploy("app@"+s.swarm.Digests["app:1"], "", "--resolve-image", "never")
}
