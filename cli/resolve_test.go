package cli_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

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

var outages = map[string]clitest.Image{"no answer within 10s": {Silent: true}, "cannot be reached": {Unreachable: true}}

func TestANewImageIsRefusedWhileItsRegistryDoesNotAnswer(t *testing.T) {
	t.Parallel()
	for cause, outage := range outages {
		clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
			s.Ctl(s.Deploy("web: {image: app:1}"))
			s.Registry.Push("app:2", outage)
			before := s.View("s_web").GetService().GetMeta().GetVersion()
			for command, code := range map[string]int{"service create --name new app:2": 1, "service update --image app:2 s_web": 1, "service run --image app:2 s_web": 125} {
				s.Want(command, code, "the registry does not answer for image app:2", cause, "--no-resolve-image")
			}
			s.Want(s.Deploy("new: {image: other}", "web: {image: app:2}"), 1, "services.web.image: the registry does not answer", "--resolve-image never")
			if names := s.Ctl("service ls --format {{.Name}}"); names != "s_web\n" || s.View("s_web").GetService().GetMeta().GetVersion() != before {
				t.Errorf("the services are %q, want only the unchanged s_web", names)
			}
			s.Ctl("service update --no-resolve-image --image app:2 s_web")
		})
	}
}

func TestAnUnchangedTagKeepsItsDigestIfTheCurrentOneIsNotKnown(t *testing.T) {
	t.Parallel()
	faults := map[string]clitest.Image{"refuses": {User: "bee"}, "does not have it": {Missing: true}}
	maps.Copy(faults, outages)
	for cause, fault := range faults {
		clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
			deploy := func(v string) string {
				return s.Deploy("web: {image: app:1, environment: [V="+v+"]}", "db: {image: db:1}")
			}
			s.Registry.Push("app:1", clitest.Image{Digest: digestOf("1")})
			s.Ctl(deploy("1"))
			s.Registry.Push("app:1", fault)
			for i, command := range []string{deploy("2"), "service update -d --image app:1 --env-add V=3 s_web"} {
				s.Want(command, 4, "the tag app:1 may have a newer image, which is not deployed", cause)
				if c := s.View("s_web").GetTemplate().GetContainer(); !strings.HasSuffix(c.GetImage(), digestOf("1")) || c.GetEnv()[0] != fmt.Sprint("V=", i+2) {
					t.Errorf("%s: got %v, want the former digest and the new variable", command, c)
				}
			}
			s.Ctl(deploy("4") + " --resolve-image changed")
		})
	}
}

func TestADeploymentWaitsOnceForASilentRegistry(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		deploy := s.Deploy("a: {image: a}", "b: {image: b}")
		s.Ctl(deploy)
		s.Registry.Push("a", clitest.Image{Silent: true})
		s.Registry.Push("b", clitest.Image{Silent: true})
		if r := s.Want(deploy, 4, "the tag a ", "the tag b "); r.Took > 11*time.Second {
			t.Errorf("want one wait of 10 s, got %v", r)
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

func TestCheckAndExplainNameADeletedDigestWithTheCommandThatHelps(t *testing.T) {
	t.Parallel()
	const update, cause = "service update --image app:1 web", "a registry can delete a digest after its tag has moved"
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		const report = `{{range .Findings}}{{if eq .Name "registry-loss"}}{{.Objects}}{{end}}{{end}}|{{range .Skipped}}{{.}}{{end}}|{{.NotChecked}}`
		want := func(text string) {
			t.Helper()
			if got := s.RunArgs("swarm", "check", "--format", report).Out; got != text+"\n" {
				t.Errorf("got %q, want %q", got, text)
			}
		}
		s.Registry.Push("app:1", clitest.Image{Digest: digestOf("1")})
		s.Want("service create -d --name web --replicas 0 app:1 missing", 0, "")
		want("||[]")

		s.Registry.Push("app:1", clitest.Image{Digest: digestOf("1"), Silent: true})
		const silent = "registry-loss has not checked the image of web at docker.io: no answer within 10s"
		want("|registry-loss|[" + silent + "]")
		if got := s.RunLine("swarm check").Out; !strings.Contains(got, "\n"+silent+"\n") {
			t.Errorf("got %q, want the line %q", got, silent)
		}

		s.Registry.Push("app:1", clitest.Image{Digest: digestOf("1"), Missing: true})
		s.Registry.Push("app:1", clitest.Image{Digest: digestOf("2")})
		want("[{web it pins app:1@" + digestOf("1") + ", which the registry does not have; " + cause + " to another image [ctl " + update + "]}]||[]")
		s.Want("service scale web=1", 1, "no such image")
		if got := s.RunLine("explain web").Out; !strings.Contains(got, cause) || !strings.Contains(got, "next: ctl "+update+"\n") {
			t.Errorf("got %q, want %q and the command %q", got, cause, update)
		}

		s.Want("service scale -d web=0", 0, "")
		s.Want(update, 0, "")
		want("||[]")
	})
}

func TestAChangeFromADigestToLatestIsDeployed(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"always", "changed", "never"} {
		clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
			s.Registry.Push("app", clitest.Image{Digest: digestOf("2")})
			s.Ctl(s.Deploy("web: {image: 'app@" + digestOf("1") + "'}"))
			r := s.RunLine(withFlags(s.Deploy("web: {image: 'app:latest'}"), "--resolve-image "+mode))
			if image := s.View("s_web").GetTemplate().GetContainer().GetImage(); strings.Contains(image, digestOf("1")) {
				t.Errorf("%s: has %s after %v", mode, image, r)
			}
		})
	}
}

func TestAJobWithAnUncheckedTagHoldsBackTheNewImageOfItsDependent(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Registry.Push("migrate", clitest.Image{Digest: digestOf("1")})
		s.Registry.Push("web", clitest.Image{Digest: digestOf("1")})
		line := s.Deploy("migrate: {image: migrate, command: [complete], deploy: {mode: replicated-job}}", "web: {image: web, "+afterMigration+"}")
		s.Ctl(line)
		s.Registry.Push("migrate", clitest.Image{Digest: digestOf("2"), Unreachable: true})
		s.Registry.Push("web", clitest.Image{Digest: digestOf("2")})
		if r := s.RunLine(line); strings.Contains(s.View("s_web").GetTemplate().GetContainer().GetImage(), digestOf("2")) {
			t.Errorf("got %v", r)
		}
	})
}
