package cli_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// digestOf returns a digest that repeats one digit.
func digestOf(digit string) string { return "sha256:" + strings.Repeat(digit, 64) }

func TestServiceKeepsResolvedDigest(t *testing.T) {
	t.Parallel()
	first, second := digestOf("1"), digestOf("2")
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Registry.Push("app:1", clitest.Image{Digest: first})
		run := func(want string, args ...string) {
			t.Helper()
			check(t, s.RunArgs(append([]string{"service"}, args...)...), 0, "")
			if got := imageOf(s, "web"); got != "docker.io/library/"+want {
				t.Errorf("after %v the image is %q, want %q", args, got, want)
			}
		}
		run("app:1@"+first, "create", "-d", "--name", "web", "app:1")
		s.Registry.Push("app:1", clitest.Image{Digest: second})
		run("app:1@"+first, "update", "-d", "--force", "web")
		run("app:1@"+second, "update", "-d", "--image", "app:1", "web")
		run("app:1@"+first, "rollback", "-d", "web")
		run("app:1", "update", "-d", "--image", "app:1", "--no-resolve-image", "web")
		run("app:1@"+second, "update", "-d", "--image", "app:1", "web")
		run("app:1@"+first, "update", "-d", "--image", "app:1@"+first, "web")
		check(t, s.RunLine("service ls"), 0, "   app:1\n")
		check(t, s.RunLine("service ps web"), 0, " app:1 ")
		check(t, s.RunLine("service ps --no-trunc web"), 0, " app:1@"+first)
		check(t, s.RunLine("service inspect web"), 0, `app:1@`+first)
	})
}

func TestUnresolvedImageIsStoredWithWarning(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Registry.Push("app:1", clitest.Image{Missing: true})
		s.Want("service create -d --name web app:1", 0, "ctl: warning: no such image app:1: registry docker.io does not have it\n")
		if got := imageOf(s, "web"); got != "docker.io/library/app:1" {
			t.Errorf("the image is %q, want it without a digest", got)
		}
	})
}

func TestImageIsNotResolvedForLongerThanFiveSeconds(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Registry.Push("app:1", clitest.Image{Silent: true})
		check(t, s.RunLine("service create -d --name web app:1"), 0, "\n",
			"ctl: warning: the digest of image app:1 is not known, so nodes may run different images of this tag: no answer within 5s\n")
		if got := imageOf(s, "web"); got != "docker.io/library/app:1" {
			t.Errorf("the image is %q, want it without a digest", got)
		}
	})
}

func TestResolveImageIsRetriedDuringElection(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Registry.Push("app:1", clitest.Image{Digest: digestOf("1")})
		s.Fail("ResolveImage", rpc.Errorf(errdefs.ErrUnavailable, "election in progress"))
		r := s.RunLine("service create -d --name web app:1")
		if r.Err != "" || !strings.Contains(imageOf(s, "web"), "@sha256:1") {
			t.Errorf("stderr %q and image %q, want none and a digest", r.Err, imageOf(s, "web"))
		}
	})
}

func TestDeniedResolveImageStopsCreate(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Fail("ResolveImage", rpc.Errorf(errdefs.ErrPermissionDenied, "user eve may not resolve an image"))
		s.Want("service create -d --name web app:1", 1, "ctl: user eve may not resolve an image")
		if slices.Contains(s.Calls(), "CreateService") {
			t.Errorf("calls %v, want no creation", s.Calls())
		}
	})
}

// giveLogin stores a login of the user bee for docker.io in a service.
func giveLogin(s *clitest.Swarm, service string) {
	s.Helper()
	login := &modelv1.RegistryAuth{Registry: "docker.io", Username: "bee", Password: []byte("honey")}
	if err := s.Update(service, func(q *controlv1.UpdateServiceRequest) { q.RegistryAuth = login }); err != nil {
		s.Fatal(err)
	}
}

func TestAnUpdatePinsAPrivateImageWithTheCredentialsOfTheService(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Registry.Push("app:2", clitest.Image{Digest: digestOf("2"), User: "bee"})
		s.Ctl("service create -d --name web app:1")
		giveLogin(s, "web")
		s.Ctl("service update -d --image app:2 web")
		if got := imageOf(s, "web"); got != "docker.io/library/app:2@"+digestOf("2") {
			t.Errorf("the image is %q, want it with its digest", got)
		}
	})
}

func TestADeploymentPinsAPrivateImageWithTheCredentialsOfEachService(t *testing.T) {
	t.Parallel()
	digest := digestOf("2")
	inShop(t, func(s shop) {
		s.Registry.Push("app:1", clitest.Image{Digest: digest, User: "bee"})
		s.Registry.Push("app:2", clitest.Image{Digest: digest, User: "bee"})
		deploy := func(image string, pinned ...bool) {
			t.Helper()
			s.write("shop.yml", strings.ReplaceAll(`services: {a: {image: "X"}, b: {image: "X"}, c: {image: "X"}}`, "X", image))
			r := s.run("deploy", "shop", "-d")
			check(t, r, 0, "")
			var got []bool
			for _, service := range []string{"shop_a", "shop_b", "shop_c"} {
				got = append(got, strings.HasSuffix(imageOf(s.Swarm, service), digest))
			}
			if !slices.Equal(got, pinned) || strings.Count(r.Err, "is not known") != 1 {
				t.Errorf("%s: pinned %v, want %v and one warning; stderr:\n%s", image, got, pinned, r.Err)
			}
		}
		deploy("app:1", false, false, false)
		giveLogin(s.Swarm, "shop_b")
		deploy("app:1", false, false, false) // an unchanged file replaces no task
		deploy("app:2", false, true, true)
	})
}
