package cli_test

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skep-project/skep/cli/clitest"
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
		clitest.OnRequest(s, func(context.Context, *controlv1.WatchServiceStatusRequest) error {
			first.Do(func() { s.RunLine("service update -d --env-add V=other s_migrate") })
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
			if r := s.Want(deployRelease(s, "2", "complete"), code); code == 1 && !strings.Contains(r.Err, "run 1 of job s_migrate to end") {
				t.Errorf("want the run for which it has waited, got %v", r)
			}
		})
	}
}
