package cli_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/manager/control/swarmtest"
)

// webWithPage returns the command that deploys a version of web, with a config that has the same text. more are further keys of web.
func webWithPage(s *clitest.Swarm, version, more string) string {
	return s.DeployFiles(map[string]string{"stack.yml": fmt.Sprintf(`
configs: {page: {content: %q}}
services: {web: {image: app, environment: [V=%[1]s], configs: [page], deploy: {replicas: 2, update_config: {monitor: 1ms}}, %s}}`, version, more)})
}

// wantWebWithPage checks that all tasks of web have a version and its config.
func wantWebWithPage(s *clitest.Swarm, version string) {
	s.Helper()
	tasks := runningOf(s, serviceID(s, "s_web"))
	for _, task := range tasks {
		t := s.Snapshot().Revision(task.Service, task.Revision).GetTemplate()
		page := s.Snapshot().File(swarmtest.ID(t.GetConfigs()[0].GetFile())).GetData()
		if env := t.GetContainer().GetEnv(); !slices.Equal(env, []string{"V=" + version}) || string(page) != version {
			s.Errorf("a task has %v and the page %q, want version %s", env, page, version)
		}
	}
	if len(tasks) != 2 {
		s.Errorf("%d tasks run, want 2", len(tasks))
	}
}

func TestAStackCanAlwaysBeRecovered(t *testing.T) {
	t.Parallel()
	for name, story := range map[string]func(s *clitest.Swarm){
		"a deployment that hangs without its client blocks no rollback": func(s *clitest.Swarm) {
			s.Want(webWithPage(s, "bad", "command: [hang]")+" --timeout 2s", 1, "gave up")
			s.Ctl("stack rollback s")
		},
		"nor does it block a diff or a deployment": func(s *clitest.Swarm) {
			s.Want(webWithPage(s, "bad", "command: [hang]")+" --timeout 2s", 1, "gave up")
			s.Ctl(strings.Replace(webWithPage(s, "good", ""), "deploy", "diff", 1))
			s.Ctl(webWithPage(s, "good", ""))
		},
		"after a cancellation": func(s *clitest.Swarm) {
			s.Ctl(webWithPage(s, "bad", "command: [hang]") + " -d")
			s.Ctl("stack cancel s")
			s.Ctl("stack rollback s")
		},
		"after more failures than the history has": func(s *clitest.Swarm) {
			for i := range 12 {
				s.Want(webWithPage(s, fmt.Sprint("bad", i), "command: [missing]"), 1)
			}
			s.Ctl("stack rollback s")
		},
		"after more than 256 deployments": func(s *clitest.Swarm) {
			old := webWithPage(s, "old", "") + " -d"
			for range 256 {
				s.Ctl(old)
			}
			s.Ctl(webWithPage(s, "good", ""))
			s.Want(webWithPage(s, "bad", "command: [missing]"), 1)
			s.Want("stack rollback s", 0, "returns to deployment 258")
		},
		"a rollback to the same settings says so": func(s *clitest.Swarm) {
			s.Ctl(webWithPage(s, "other", ""))
			s.Ctl(webWithPage(s, "good", ""))
			s.Want("stack rollback s 1", 0, "nothing has changed")
		},
		"a rollback does not wait for a promotion": func(s *clitest.Swarm) {
			s.Ctl(webWithPage(s, "good", "x-skep: {canary: 1}"))
			s.Ctl(webWithPage(s, "bad", "x-skep: {canary: 1}"))
			s.Ctl("service promote s_web")
			s.Ctl("stack rollback s")
		},
		"nor for that of a later canary": func(s *clitest.Swarm) {
			s.Ctl(webWithPage(s, "later", ""))
			s.Ctl(webWithPage(s, "bad", "x-skep: {canary: 1}"))
			s.Ctl("stack rollback s 1")
		},
		"after its config was removed": func(s *clitest.Swarm) {
			s.Ctl(s.Deploy("web: {image: app}"))
			s.Ctl("service update --force s_web")
			s.Ctl("config rm s_page")
			s.Ctl("stack rollback s")
		},
		"after its objects were removed one by one": func(s *clitest.Swarm) {
			s.Ctl("service rm s_web")
			time.Sleep(time.Minute)
			s.Ctl("config rm s_page")
			s.Ctl("network rm s_default")
			s.Ctl("stack rollback s 1")
		},
		"but not from the history of a removed stack with its name": func(s *clitest.Swarm) {
			s.Ctl(webWithPage(s, "former", ""))
			s.Ctl("stack rm --detach=false s")
			s.Ctl(webWithPage(s, "good", ""))
			s.Want("stack rollback s", 1, "does not have an earlier deployment")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
				s.Ctl(webWithPage(s, "good", ""))
				story(s)
				wantWebWithPage(s, "good")
			})
		})
	}
}
