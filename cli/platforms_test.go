package cli_test

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/clitest"
)

// push gives the image app:N the digest of the digit N, and the platforms.
func push(s *clitest.Swarm, n string, platforms ...string) {
	s.Registry.Push("app:"+n, clitest.Image{Digest: digestOf(n), Platforms: platforms})
}

func wantPlatforms(s *clitest.Swarm, service, after, want string) {
	s.Helper()
	if got := strings.Join(s.View(service).GetTemplate().GetPlacement().GetPlatforms(), " "); got != want {
		s.Errorf("after %s the platforms are %q, want %q", after, got, want)
	}
}

func TestAServiceGetsThePlatformsOfEachNewImage(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		push(s, "1", "linux/arm64/v8", "linux/amd64")
		run := func(command, want string) {
			t.Helper()
			s.Ctl("service " + command)
			wantPlatforms(s, "web", command, want)
		}
		run("create -d --name web app:1", "linux/amd64 linux/arm64")
		check(t, s.RunLine("service inspect --pretty web"), 0, "linux/amd64, linux/arm64\n")
		check(t, s.RunArgs("service", "inspect", "--format", "{{json .Spec.TaskTemplate.Placement.Platforms}}", "web"), 0,
			`[{"Architecture":"amd64","OS":"linux"},{"Architecture":"arm64","OS":"linux"}]`)
		push(s, "1", "linux/riscv64")
		push(s, "2", "linux/riscv64")
		run("update -d --image app:1 web", "linux/amd64 linux/arm64")
		run("update -d --image app:2 web", "linux/riscv64")
		run("update -d --no-resolve-image --image app@"+digestOf("1")+" web", "")
		run("update -d --image app@"+digestOf("2")+" web", "linux/riscv64")
		s.Registry.Push("app:1", clitest.Image{Missing: true})
		run("update -d --image app:1 web", "")
	})
}

func TestPlatformsChangeNoUnchangedStack(t *testing.T) {
	t.Parallel()
	inShop(t, func(s shop) {
		push(s.Swarm, "1")
		deploy := func(image, want string, args ...string) {
			t.Helper()
			s.write("shop.yml", "services: {web: {image: '"+image+"'}}")
			check(t, s.run("deploy", append(args, "-d", "shop")...), 0, "")
			wantPlatforms(s.Swarm, "shop_web", "the deployment of "+image, want)
		}
		deployAgain := func(image, want string) {
			t.Helper()
			s.Registry.Questions.Store(0)
			deploy(image, want)
			s.wantNoChange()
			if asked := s.Registry.Questions.Load(); asked != 1 {
				t.Errorf("%d questions for the registry, want only that for the digest", asked)
			}
		}
		deploy("app:1", "")
		push(s.Swarm, "1", "linux/arm64/v8", "linux/amd64")
		push(s.Swarm, "2", "linux/arm64/v8", "linux/amd64")
		deployAgain("app:1", "")
		deploy("app:2", "linux/amd64 linux/arm64")
		deployAgain("app:2", "linux/amd64 linux/arm64")
		deploy("app@"+digestOf("1"), "", "--resolve-image", "never")
	})
}
