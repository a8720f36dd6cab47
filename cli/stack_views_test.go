package cli_test

import (
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/clitest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// migratedWeb returns the command that deploys a release of web after a migration, which runs the program once.
func migratedWeb(s *clitest.Swarm, release, program string) string {
	return s.Deploy("migrate: {image: app, command: ["+program+"], environment: [V="+release+"], deploy: {mode: replicated-job, restart_policy: {condition: none}}}",
		"web: {image: app, environment: [V="+release+"], depends_on: {migrate: {condition: service_completed_successfully}}}")
}

func detached(deploy string) string {
	return strings.Replace(deploy, "stack deploy", "stack deploy -d", 1)
}

// wantPrinted fails the test unless a command exits with 0 and prints each text.
func wantPrinted(s *clitest.Swarm, line string, texts ...string) {
	s.Helper()
	out := s.Ctl(line)
	for _, text := range texts {
		if !strings.Contains(out, text) {
			s.Errorf("%s: the output lacks %q:\n%s", line, text, out)
		}
	}
}

func TestTheListOfStacksHasAColumnForDeploymentsOnlyIfOneHasNotSucceeded(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Ctl(migratedWeb(s, "1", "complete"))
		check(t, s.RunLine("stack ls"), 0, "NAME      SERVICES\ns         2\n")
		wantPrinted(s, "stack ls --format json", `"Deployment":"succeeded"`)
		s.Want(migratedWeb(s, "2", "crash"), 1)
		check(t, s.RunLine("stack ls"), 0, "NAME      SERVICES   DEPLOYMENT\ns         2          failed\n")
		s.Ctl(detached(migratedWeb(s, "3", "serve")))
		wantPrinted(s, "stack ls --stale", "DEPLOYMENT", "running")
		s.Ctl("stack cancel s")
		wantPrinted(s, "stack ls", "DEPLOYMENT", "cancelled")
	})
}

func TestAStackWithoutServicesIsListedIfItsDeploymentHasFailed(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Want(migratedWeb(s, "1", "crash"), 1)
		s.Ctl("service rm s_migrate")
		check(t, s.RunLine("stack ls"), 0, "NAME      SERVICES   DEPLOYMENT\ns         0          failed\n")
		wantPrinted(s, "explain", "Deployment 1 of stack s by ", "s_web was not deployed.")
		s.Want("explain s_web", 1, "service s_web does not exist: deployment 1 of stack s did not create it: ", "ctl stack history s 1")
		s.Ctl("stack rm s")
		check(t, s.RunLine("stack ls"), 0, "NAME      SERVICES\n")
	})
}

func TestStacksAreListedWithoutTheirDeploymentsIfTheManagerDoesNotGiveThem(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{CA: true}, func(s *clitest.Swarm) {
		s.Want(migratedWeb(s, "1", "crash"), 1)
		const plain = "NAME      SERVICES\ns         1\n"
		check(t, s.Client("proxy", modelv1.UserRole_USER_ROLE_DISCOVERY).Run("--context far stack ls"), 0, plain)
		s.Fail("ListDeployments", errdefs.ErrNotImplemented)
		check(t, s.RunLine("stack ls"), 0, plain)
	})
}

func TestExplainShowsADeploymentThatRunsAndThenIsCancelled(t *testing.T) {
	t.Parallel()
	for _, previous := range []bool{false, true} {
		clitest.InSwarm(t, clitest.Config{Previous: previous}, func(s *clitest.Swarm) {
			s.Ctl(detached(migratedWeb(s, "1", "serve")))
			s.Want("explain s_web", 1, "deployment 1 of stack s waits to create it: the deployment waits for ", "s_migrate")
			if out := s.Ctl("explain"); strings.Contains(out, "Nothing is being changed") || !strings.Contains(out, "has been running since") {
				t.Errorf("want the running deployment, got:\n%s", out)
			}
			s.Ctl("stack cancel s")
			wantPrinted(s, "explain", "Deployment 1 of stack s by ", " was cancelled at ", "has cancelled it. s_web was not deployed. Next: ctl stack history s 1.")
		})
	}
}

func TestExplainShowsTheServicesThatADeploymentAwaitsOrHasSkipped(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Ctl(migratedWeb(s, "1", "complete"))
		wantPrinted(s, "explain", "Nothing is being changed.")
		wantPrinted(s, "explain s_web", "no fault found")
		s.Want(migratedWeb(s, "2", "crash"), 1)
		wantPrinted(s, "explain", "Deployment 2 of stack s by ", " UTC: service s_migrate: ", "s_web was not deployed. Next: ctl stack history s 2.")
		wantPrinted(s, "explain --format json", `"s_web was not deployed"`, `"ctl stack history s 2"`)
		wantPrinted(s, "explain s_web", "s_web: deployment 2 of stack s did not update it\n", "because service s_migrate has failed", "next: ctl stack history s 2")
		s.Ctl(detached(migratedWeb(s, "3", "serve")))
		wantPrinted(s, "explain s_web", "s_web: deployment 3 of stack s waits to update it\n", "the deployment waits for ", "s_migrate")
	})
}

func TestExplainDoesNotNameADeploymentThatWasCancelledAfterItsLastChange(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		s.Ctl(detached(s.Deploy("migrate: {image: app, command: [serve], deploy: {mode: replicated-job}}")))
		s.Ctl("stack cancel s")
		s.ForgetCalls()
		if out := s.Ctl("explain"); strings.Contains(out, "Deployment") || len(clitest.Requests[*controlv1.GetStackHistoryRequest](s)) != 1 {
			t.Errorf("want no deployment after one look at its steps, got:\n%s", out)
		}
	})
}

func TestATeamSeesOnlyTheDeploymentsOfItsStacks(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{CA: true}, func(s *clitest.Swarm) {
		s.Ctl("team create s")
		s.Ctl("team create other")
		s.Want(migratedWeb(s, "1", "crash"), 1)
		for _, team := range []string{"s", "other"} {
			c := s.Client("in-"+team, modelv1.UserRole_USER_ROLE_TEAM_VIEWER, func(req *controlv1.CreateUserRequest) {
				req.Grants = []*modelv1.Grant{{Team: team, Role: modelv1.UserRole_USER_ROLE_VIEWER}}
			})
			for line, text := range map[string]string{"stack ls": "failed", "explain": "s_web was not deployed", "explain s_web": "did not create it"} {
				if r := c.Run("--context far " + line); strings.Contains(r.Out+r.Err, text) != (team == "s") {
					t.Errorf("%s in team %s: got %v, want %q only in team s", line, team, r, text)
				}
			}
		}
	})
}
