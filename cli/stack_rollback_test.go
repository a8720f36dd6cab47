package cli_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/internal/id"
)

// wantFiles checks the data of the secrets and then of the configs of a service.
func (s stackSwarm) wantFiles(service string, want ...string) {
	s.Helper()
	var got []string
	template := s.View(service).GetTemplate()
	for _, ref := range slices.Concat(template.GetSecrets(), template.GetConfigs()) {
		got = append(got, string(s.Snapshot().File(id.Of(ref.GetFile())).GetData()))
	}
	if !slices.Equal(got, want) {
		s.Errorf("%s has the data %q, want %q", service, got, want)
	}
}

func TestAStackRollbackRestoresDigestsAndConfigsAndASecondOneUndoesIt(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		platforms := map[string]string{"1": "linux/amd64", "2": "linux/amd64 linux/arm64", "3": "linux/amd64 linux/s390x"}
		for _, v := range []string{"1", "2", "3"} {
			s.Registry.Push("app:1", clitest.Image{Digest: digestOf(v), Platforms: strings.Fields(platforms[v])})
			s.Ctl(s.withPage(v))
		}
		time.Sleep(time.Minute) // the leader deletes versions that nothing keeps
		for _, step := range []struct{ line, want string }{{"s", "2"}, {"s", "3"}, {"s 1", "1"}, {"s", "3"}} {
			s.Ctl("stack rollback " + step.line)
			s.wantFiles("s_web", step.want)
			wantPlatforms(s.Swarm, "s_web", step.line, platforms[step.want])
			if got := imageOf(s.Swarm, "s_web"); !strings.HasSuffix(got, digestOf(step.want)) {
				t.Errorf("rollback %s: got %s, want the digest of release %s", step.line, got, step.want)
			}
		}
	})
}

func TestAStackRollbackNeedsAnEarlierSuccess(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		s.Want("stack rollback s", 1, "nothing found in stack: s")
		s.Want(s.file(releaseText("1", "crash", "")), 1)
		s.Ctl(s.release("2"))
		s.Want("stack rollback s", 1, "does not have an earlier deployment")
		s.Want("stack rollback s 1", 1, "deployment 1 has not succeeded")
		s.Want("stack rollback s 9", 1, "does not have deployment 9")
		s.wantStates("failed", "succeeded")
	})
}

func TestAStackRollbackRunsNoJob(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		for _, v := range []string{"1", "2"} {
			s.Ctl(s.file(releaseText(v, "complete", "") +
				`  clean: {image: app, command: [complete], environment: [V=` + v + `], x-skep: {schedule: "0 3 * * *", run-on-deploy: true}, deploy: {mode: replicated-job}}`))
		}
		s.Ctl("stack rollback s")
		time.Sleep(time.Minute)
		s.wantRelease("s_web", "1")
		s.wantRelease("s_clean", "1")
		s.wantRuns("s_migrate", 2)
		s.wantRuns("s_clean", 2)
		s.Ctl("service rm s_migrate s_clean s_web")
		time.Sleep(time.Minute)
		s.Ctl("stack rollback s 1")
		s.wantRelease("s_web", "1")
		s.wantRelease("s_migrate", "")
		s.wantRuns("s_clean", 0)
	})
}

func TestAStackRollbackReplacesARunningDeployment(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		s.Ctl(s.release("1"))
		s.Ctl(s.release("2"))
		s.Ctl(s.heldRelease("3", "-d"))
		s.Want("stack rollback s", 0, "returns to deployment 2")
		s.letMigrate()
		time.Sleep(time.Minute)
		s.wantRelease("s_web", "2")
	})
}

func TestAStackRollbackKeepsSecretsAndRotatedConfigs(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		for _, v := range []string{"1", "2"} {
			s.Ctl(s.DeployFiles(map[string]string{"data": v, "stack.yml": "services: {web: {image: app, environment: [V=" + v + "], secrets: [key, token], configs: [cert, page]}}\n" +
				"secrets: {key: {file: ./data}, token: {file: ./data}}\nconfigs: {cert: {file: ./data}, page: {file: ./data}}"}) + " --update-secrets")
		}
		s.Ctl("secret rotate s_token <rotated")
		s.Ctl("config rotate s_cert <rotated")
		s.Want("stack rollback s", 0, "config s_cert keeps its present data")
		s.wantRelease("s_web", "1")
		s.wantFiles("s_web", "2", "rotated", "rotated", "1")
	})
}

func TestAStackRollbackPassesTodaysAdmissionBeforeItsFirstChange(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		s.Ctl("team create --stack s --allow cap=NET_ADMIN shop")
		s.Ctl(s.Deploy("api: {image: app, environment: [V=1]}", "web: {image: app, cap_add: [NET_ADMIN]}"))
		s.Ctl(s.Deploy("api: {image: app, environment: [V=2]}", "web: {image: app}"))
		s.Ctl("team update --allow-rm cap=NET_ADMIN shop")
		s.Want("stack rollback s", 1, "NET_ADMIN")
		s.wantRelease("s_api", "2")
		s.wantStates("succeeded", "succeeded")
	})
}

func TestAStackRollbackNeverOpensAPortToMoreClients(t *testing.T) {
	t.Parallel()
	port := func(from string) string { return "{published: 8080, target: 80, x-skep: {from: [" + from + "]}}" }
	const open, wide, narrow, other = "'8080:80'", "10.0.0.0/8", "10.1.0.0/16", "192.168.0.0/16"
	for name, tt := range map[string]struct {
		ports []string
		want  string
	}{
		"open before":          {[]string{open, port(narrow)}, narrow},
		"all before":           {[]string{port("all"), port(narrow)}, narrow},
		"wider before":         {[]string{port(wide), port(narrow)}, narrow},
		"others before":        {[]string{port(other), port(narrow)}, narrow},
		"narrower before":      {[]string{port(narrow), port(wide)}, narrow},
		"limited, then closed": {[]string{open, port(narrow), ""}, narrow},
		"another number":       {[]string{"'9090:80'", port(narrow)}, narrow},
	} {
		t.Run(name, func(t *testing.T) {
			inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
				for _, p := range tt.ports {
					s.Ctl(s.Deploy("web: {image: app, ports: [" + p + "]}"))
				}
				s.Ctl("stack rollback s 1")
				if ports := s.View("s_web").GetService().GetSpec().GetPorts(); len(ports) != 1 || !slices.Equal(ports[0].GetFrom(), []string{tt.want}) {
					t.Errorf("got the ports %v, want one for %s", ports, tt.want)
				}
			})
		})
	}
}

func TestAStackRollbackListsAddedServicesAndRestoresPrunedOnes(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		s.Ctl(s.Deploy("old: {image: app, environment: [V=1]}"))
		s.Ctl(s.Deploy("new: {image: app, environment: [V=2]}") + " --prune")
		s.Want("stack rollback s", 0, "deployment 1 does not have these services, and they stay as they are: s_new")
		s.wantRelease("s_old", "1")
		s.wantRelease("s_new", "2")
	})
}

func TestAStackRollbackChangesNothingIfThePasswordOfAVolumeIsGone(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		s.Ctl(s.confidential("1", "serve"))
		s.Ctl(s.web("environment: [V=2]"))
		s.Ctl("stack rollback s") // the previous revision has the password
		if got := s.volumeOptions(); got != "username=a,password=hush-volume-1" {
			t.Errorf("got the options %q, want the password of the first deployment", got)
		}
		s.Ctl(s.web("environment: [V=2]"))
		s.Ctl(s.web("environment: [V=3]"))
		s.Want("stack rollback s 1", 1, "the password is missing", "deploy the earlier files")
		s.Ctl("service rm s_web")
		time.Sleep(time.Minute)
		s.Want("stack rollback s 1", 1, "the password is missing")
		s.wantStates(slices.Repeat([]string{"succeeded"}, 5)...)
	})
}
