package cli_test

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// deployRelease returns the command that deploys a release of web after its migration, which runs the program.
func deployRelease(s *clitest.Swarm, release, program string) string {
	return s.Deploy("migrate: {image: app, command: ["+program+"], environment: [V="+release+"], deploy: {mode: replicated-job}}",
		"web: {image: app, environment: [V="+release+"], depends_on: {migrate: {condition: service_completed_successfully}}}")
}

func TestADeploymentDoesNotTakeTheMigrationOfAnotherOneForItsOwn(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Ctl(deployRelease(s, "old", "complete"))
		var first sync.Once
		clitest.OnRequest(s, func(context.Context, *controlv1.AwaitDeploymentRequest) error {
			first.Do(func() {
				time.Sleep(clitest.StepTime)
				s.RunLine("service update -d --env-add V=other s_migrate")
			})
			return nil
		})
		s.Want(deployRelease(s, "mine", "complete"), 1, "another update or a rollback has replaced the settings of the files")
		if env := s.View("s_web").GetTemplate().GetContainer().GetEnv(); !slices.Equal(env, []string{"V=old"}) {
			t.Errorf("web has %v without the migration of that release", env)
		}
	})
}

func TestADeploymentDoesNotInterruptARunningJob(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Ctl(deployRelease(s, "0", "complete"))
		first := make(chan clitest.Result, 1)
		go func() { first <- s.RunLine(deployRelease(s, "1", "complete")) }()
		time.Sleep(5 * clitest.StepTime)
		s.Want(deployRelease(s, "2", "complete"), 0, "job s_migrate is still running")
		<-first
		for _, run := range s.View("s_migrate").GetService().GetJob().GetRuns() {
			if run.GetState() != modelv1.JobRunState_JOB_RUN_STATE_COMPLETED {
				t.Errorf("got the run %v, want that each one has completed", run)
			}
		}
		if env := s.View("s_web").GetTemplate().GetContainer().GetEnv(); !slices.Equal(env, []string{"V=2"}) {
			t.Errorf("web has %v, want the second release", env)
		}
	})
}

func TestADeploymentReplacesARunThatFailsButGivesUpOnOneThatHangs(t *testing.T) {
	t.Parallel()
	for program, code := range map[string]int{"crash": 0, "missing": 0, "serve": 1} {
		clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
			s.Want(deployRelease(s, "1", program), 1)
			if r := s.Want(deployRelease(s, "2", "complete"), code); code == 1 && !strings.Contains(r.Err, "job s_migrate is still running; the deployment waits for the end of run 1") {
				t.Errorf("want the run for which it has waited, got %v", r)
			}
		})
	}
}

func TestOnlyARunWithTheSettingsOfTheFilesMeetsADependency(t *testing.T) {
	t.Parallel()
	stack := func(s *clitest.Swarm, tag, more string) string {
		return s.Deploy("migrate: {image: 'app:"+tag+"', command: [complete], x-skep: {"+more+"}, deploy: {mode: replicated-job}}", "web: {image: 'app:"+tag+"', "+afterMigration+"}")
	}
	const onDeploy = `schedule: "0 3 * * *", run-on-deploy: true`
	for name, steps := range map[string]func(s *clitest.Swarm) clitest.Result{
		"updated by hand": func(s *clitest.Swarm) clitest.Result {
			s.Ctl(stack(s, "1", onDeploy))
			s.Ctl("service update --image app:2 s_migrate")
			return s.RunLine(stack(s, "2", onDeploy))
		},
		"schedule removed": func(s *clitest.Swarm) clitest.Result {
			s.Ctl(stack(s, "1", onDeploy))
			s.Ctl(s.Deploy(`migrate: {image: 'app:2', command: [complete], x-skep: {schedule: "0 3 * * *"}, deploy: {mode: replicated-job}}`))
			return s.RunLine(stack(s, "2", ""))
		},
		"schedule removed with image": func(s *clitest.Swarm) clitest.Result {
			s.Ctl(stack(s, "1", onDeploy))
			return s.RunLine(stack(s, "2", ""))
		},
		"schedule removed before any run": func(s *clitest.Swarm) clitest.Result {
			s.Ctl(s.Deploy(`migrate: {image: 'app:2', command: [complete], x-skep: {schedule: "0 3 * * *"}, deploy: {mode: replicated-job}}`))
			return s.RunLine(stack(s, "2", ""))
		},
		"replicas from 0": func(s *clitest.Swarm) clitest.Result {
			s.Ctl(s.Deploy(`migrate: {image: 'app:2', command: [complete], deploy: {mode: replicated-job, replicas: 0}}`))
			return s.RunLine(s.Deploy(`migrate: {image: 'app:2', command: [complete], deploy: {mode: replicated-job, replicas: 1}}`, "web: {image: 'app:2', "+afterMigration+"}"))
		},
	} {
		clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
			r, ran := steps(s), false
			for task := range s.Snapshot().TasksByService(serviceID(s, "s_migrate")) {
				image := s.Snapshot().Revision(task.Service, task.Revision).GetTemplate().GetContainer().GetImage()
				ran = ran || task.Observed == taskstate.Complete && strings.Contains(image, "app:2")
			}
			if !ran || r.Code != 0 {
				t.Errorf("%s: a migration with app:2 has run: %t; %v", name, ran, r)
			}
		})
	}
}

func TestNoChangeOfTheFilesStopsARunningJob(t *testing.T) {
	t.Parallel()
	const job = "migrate: {image: app, deploy: {mode: replicated-job}}"
	const cron = `migrate: {image: app, x-skep: {schedule: "* * * * *"}, deploy: {mode: replicated-job}}`
	for name, c := range map[string][2]string{
		"image":          {job, "migrate: {image: 'app:2', deploy: {mode: replicated-job}}"},
		"pruned":         {job, "web: {image: app}"},
		"renamed":        {job, "migrate2: {image: app, command: [complete], deploy: {mode: replicated-job}}"},
		"more replicas":  {job, "migrate: {image: app, deploy: {mode: replicated-job, replicas: 2}}"},
		"no replicas":    {job, "migrate: {image: app, deploy: {mode: replicated-job, replicas: 0}}"},
		"label":          {job, "migrate: {image: app, deploy: {mode: replicated-job, labels: {a: b}}}"},
		"gets schedule":  {job, `migrate: {image: 'app:2', x-skep: {schedule: "0 3 * * *"}, deploy: {mode: replicated-job}}`},
		"cron image":     {cron, strings.Replace(cron, "app", "'app:2'", 1)},
		"loses schedule": {cron, job},
		"run on deploy":  {cron, strings.Replace(cron, "{schedule", "{run-on-deploy: true, schedule", 1)},
	} {
		clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
			s.Ctl(withFlags(s.Deploy(c[0]), "-d"))
			time.Sleep(70 * time.Second)
			x := serviceID(s, "s_migrate")
			before := runningOf(s, x)
			if len(before) == 0 {
				t.Fatal(name, ": no task")
			}
			r := s.RunLine(withFlags(s.Deploy(c[1]), "--prune"))
			time.Sleep(5 * time.Second)
			if now := s.Snapshot().Task(before[0].ID); now == nil || now.Observed != taskstate.Running {
				t.Errorf("%s: interrupted: %v", name, r)
			}
		})
	}
}

func TestARotationDoesNotLetADeploymentRepeatACompletedRun(t *testing.T) {
	t.Parallel()
	for _, value := range []string{"plain", "'{{.Task.Slot}}'"} {
		clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
			s.Ctl("secret create key - <old")
			deploy := s.DeployFiles(map[string]string{"stack.yml": `
secrets: {key: {external: true}}
services:
  renew: {image: app, command: [complete], secrets: [key], environment: {V: ` + value + `}, deploy: {mode: replicated-job}, x-skep: {schedule: "0 3 * * *", run-on-deploy: true}}`})
			s.Ctl(deploy)
			s.Ctl("secret rotate key <new")
			s.Want(deploy, 0, "nothing has changed")
		})
	}
}
