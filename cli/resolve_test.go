package cli_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/internal/rpc"
)

func TestServiceKeepsResolvedDigest(t *testing.T) {
	t.Parallel()
	first, second := "sha256:"+strings.Repeat("1", 64), "sha256:"+strings.Repeat("2", 64)
	s := clitest.ThreeManagers()
	s.Digests = map[string]string{"app:1": first}
	run := func(want string, args ...string) {
		t.Helper()
		check(t, clitest.Run(t, s, append([]string{"service"}, args...)...), 0, "")
		if got := s.Services[0].GetTemplate().GetContainer().GetImage(); got != want {
			t.Errorf("after %v the image is %q, want %q", args, got, want)
		}
	}
	run("app:1@"+first, "create", "-d", "--name", "web", "app:1")
	s.Digests["app:1"] = second
	run("app:1@"+first, "update", "-d", "--force", "web")
	run("app:1@"+second, "update", "-d", "--image", "app:1", "web")
	run("app:1@"+first, "rollback", "-d", "web")
	run("app:1", "update", "-d", "--image", "app:1", "--no-resolve-image", "web")
	run("app:1@"+second, "update", "-d", "--image", "app:1", "web")
	run("app:1@"+first, "update", "-d", "--image", "app:1@"+first, "web")
	check(t, clitest.Run(t, s, "service", "ls"), 0, "   app:1\n")
	check(t, clitest.Run(t, s, "service", "ps", "web"), 0, " app:1 ")
	check(t, clitest.Run(t, s, "service", "ps", "--no-trunc", "web"), 0, " app:1@"+first)
	check(t, clitest.Run(t, s, "service", "inspect", "web"), 0, `"Image": "app:1@`+first)
}

func TestUnresolvedImageIsStoredWithWarning(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		err  error
		want string
	}{
		{rpc.Errorf(errdefs.ErrFailedPrecondition, "no such image app:1: registry docker.io does not have it"), "no such image app:1: registry docker.io does not have it\n"},
	} {
		s := clitest.ThreeManagers()
		s.Fail["ResolveImage"] = []error{tt.err}
		check(t, clitest.Run(t, s, "service", "create", "-d", "app:1"), 0, "\n",
			"ctl: warning: "+tt.want)
		if got := s.Services[0].GetTemplate().GetContainer().GetImage(); got != "app:1" {
			t.Errorf("the image is %q, want it as typed", got)
		}
	}
}

// TestImageIsNotResolvedForLongerThanFiveSeconds waits for as long as a user would.
func TestImageIsNotResolvedForLongerThanFiveSeconds(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.NeverResolves = true
	check(t, clitest.Run(t, s, "service", "create", "-d", "app:1"), 0, "\n",
		"ctl: warning: the digest of image app:1 is not known, so nodes may run different images of this tag: no answer within 5s\n")
	if got := s.Services[0].GetTemplate().GetContainer().GetImage(); got != "app:1" {
		t.Errorf("the image is %q, want it as typed", got)
	}
}

func TestResolveImageIsRetriedDuringElection(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.Digests = map[string]string{"app:1": "sha256:" + strings.Repeat("1", 64)}
	s.Fail["ResolveImage"] = []error{rpc.Errorf(errdefs.ErrUnavailable, "election in progress")}
	r := clitest.Run(t, s, "service", "create", "-d", "app:1")
	if r.Err != "" || !strings.Contains(s.Services[0].GetTemplate().GetContainer().GetImage(), "@sha256:1") {
		t.Errorf("stderr %q and image %q, want none and a digest", r.Err, s.Services[0].GetTemplate().GetContainer().GetImage())
	}
}

func TestDeniedResolveImageStopsCreate(t *testing.T) {
	t.Parallel()
	s := clitest.ThreeManagers()
	s.Fail["ResolveImage"] = []error{rpc.Errorf(errdefs.ErrPermissionDenied, "user eve may not resolve an image")}
	check(t, clitest.Run(t, s, "service", "create", "-d", "app:1"), 1, "", "ctl: user eve may not resolve an image")
	if slices.Contains(s.Calls, "CreateService") {
		t.Errorf("calls %v, want no creation", s.Calls)
	}
}

func TestAnUpdatePinsAPrivateImageWithTheCredentialsOfTheService(t *testing.T) {
	t.Parallel()
	digest := "sha256:" + strings.Repeat("2", 64)
	s := clitest.ThreeManagers()
	s.Digests, s.Private = map[string]string{"app:2": digest}, map[string]string{"app:2": "web"}
	check(t, clitest.Run(t, s, "service", "create", "-d", "--name", "web", "app:1"), 0, "\n")
	check(t, clitest.Run(t, s, "service", "update", "-d", "--image", "app:2", "web"), 0, "web\n")
	if got := s.Services[0].GetTemplate().GetContainer().GetImage(); got != "app:2@"+digest {
		t.Errorf("the image is %q, want it with its digest", got)
	}
}

func TestADeploymentPinsAPrivateImageWithTheCredentialsOfEachService(t *testing.T) {
	t.Parallel()
	digest := "sha256:" + strings.Repeat("2", 64)
	s := newStackTest(t)
	s.swarm.Digests = map[string]string{"app:1": digest, "app:2": digest}
	s.swarm.Private = map[string]string{"app:1": "shop_b", "app:2": "shop_b"}
	deploy := func(image string, pinned ...bool) {
		t.Helper()
		s.write("shop.yml", strings.ReplaceAll(`services: {a: {image: "X"}, b: {image: "X"}, c: {image: "X"}}`, "X", image))
		r := s.run("deploy", "shop", "-d")
		check(t, r, 0, "")
		var got []bool
		for _, v := range s.swarm.Services {
			got = append(got, strings.HasSuffix(v.GetTemplate().GetContainer().GetImage(), digest))
		}
		if !slices.Equal(got, pinned) || strings.Count(r.Err, "is not known") != 1 {
			t.Errorf("%s: pinned %v, want %v and one warning; stderr:\n%s", image, got, pinned, r.Err)
		}
	}
	deploy("app:1", false, false, false)
	deploy("app:1", false, false, false) // an unchanged file replaces no task
	deploy("app:2", false, true, true)
}
