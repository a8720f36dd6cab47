package cli_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A stackSwarm is a swarm for tests of the stack "s".
type stackSwarm struct{ *clitest.Swarm }

func inStackSwarm(t *testing.T, cfg clitest.Config, test func(stackSwarm)) {
	t.Helper()
	t.Parallel()
	clitest.InSwarm(t, cfg, func(s *clitest.Swarm) { test(stackSwarm{s}) })
}

// file returns the command line that deploys a stack file, with flags.
func (s stackSwarm) file(text string, flags ...string) string {
	return strings.Join(append([]string{s.DeployFiles(map[string]string{"stack.yml": text})}, flags...), " ")
}

// release returns the command line that deploys web after its migration. Both have the variable V.
func (s stackSwarm) release(v string, flags ...string) string {
	return s.file(releaseText(v, "complete", ""), flags...)
}

// heldRelease is release with a migration that gets no node before the call of letMigrate.
func (s stackSwarm) heldRelease(v string, flags ...string) string {
	return s.file(releaseText(v, "complete", "node.labels.migrate==yes"), flags...)
}

func (s stackSwarm) letMigrate() { s.Ctl("node update --label-add migrate=yes dev02") }

func releaseText(v, program, constraint string) string {
	return fmt.Sprintf(`services:
  migrate: {image: app, command: [%[2]s], environment: [V=%[1]s], deploy: {mode: replicated-job, restart_policy: {condition: none}, placement: {constraints: [%[3]s]}}}
  web: {image: app, environment: [V=%[1]s], depends_on: {migrate: {condition: service_completed_successfully}}}
`, v, program, constraint)
}

// asDiff turns the command line of a deployment into that of its diff.
func asDiff(line string) string { return strings.Replace(line, "stack deploy", "stack diff", 1) }

// background starts a command line. The result waits for its end.
func (s stackSwarm) background(line string) func() clitest.Result {
	ended := make(chan clitest.Result, 1)
	go func() { ended <- s.RunLine(line) }()
	time.Sleep(5 * clitest.StepTime)
	return func() clitest.Result { return <-ended }
}

func (s stackSwarm) history(format string) []string {
	s.Helper()
	rows := strings.FieldsFunc(s.Ctl("stack history --format '"+format+"' s"), func(r rune) bool { return r == '\n' })
	slices.Reverse(rows)
	return rows
}

// wantStates waits for the end of the deployment that runs, and checks the states in the history, the oldest first.
func (s stackSwarm) wantStates(want ...string) {
	s.Helper()
	s.Await("the end of the deployment", func() bool { return !slices.Contains(s.history("{{.State}}"), "running") })
	if got := s.history("{{.State}}"); !slices.Equal(got, want) {
		s.Errorf("got the deployments %q, want %q", s.history("{{.State}} {{.Reason}}"), want)
	}
}

// wantRelease checks the variable V of a service. An empty value means that the service does not exist.
func (s stackSwarm) wantRelease(service, want string) {
	s.Helper()
	got := ""
	if s.Snapshot().ServiceByName(service) != nil {
		got = strings.Join(s.View(service).GetTemplate().GetContainer().GetEnv(), " ")
	}
	if strings.TrimPrefix(got, "V=") != want {
		s.Errorf("%s has %q, want the release %q", service, got, want)
	}
}

// wantRuns checks the number of the last run of a job.
func (s stackSwarm) wantRuns(job string, want uint64) {
	s.Helper()
	var got uint64
	for _, run := range s.View(job).GetService().GetJob().GetRuns() {
		got = max(got, run.GetNumber())
	}
	if got != want {
		s.Errorf("%s has had %d runs, want %d", job, got, want)
	}
}

func TestADeploymentSurvivesItsClient(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		ctx, stop := context.WithTimeout(s.Context(), 5*time.Second)
		defer stop()
		r := s.RunIn(ctx, iostreams.Streams{In: strings.NewReader(releaseText("1", "complete", "node.labels.migrate==yes"))}, "stack", "deploy", "-c", "-", "s")
		if r.Code == 0 || !strings.Contains(r.Err, "the leader continues the deployment with s_web; to stop that: ctl stack cancel s") {
			t.Errorf("got %v, want a failure that names the waiting service", r)
		}
		s.wantRelease("s_web", "")
		s.letMigrate()
		s.wantStates("succeeded")
		s.wantRelease("s_web", "1")
	})
}

func TestADeploymentSurvivesTheLeaderAtEachMoment(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		result := s.background(s.release("1"))
		for range 50 {
			s.RestartDeployments(clitest.StepTime)
			time.Sleep(clitest.StepTime)
		}
		check(t, result(), 0, "Creating service s_migrate\nCreating service s_web\n")
		s.wantStates("succeeded")
		s.wantRuns("s_migrate", 1)
	})
}

func TestTheNextLeaderSeesThatTheMigrationHasFailedMeanwhile(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		s.Ctl(s.release("1"))
		result := s.background(s.file(releaseText("2", "crash", "")))
		s.RestartDeployments(10 * time.Second)
		check(t, result(), 1, "", "s_web stays unchanged")
		s.wantStates("succeeded", "failed")
		s.wantRelease("s_web", "1")
	})
}

func TestTheNextLeaderSeesThatAnUpdateWasRolledBackMeanwhile(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		const policy = "deploy: {update_config: {failure_action: rollback}}}"
		s.Ctl(s.Deploy("web: {image: app, " + policy))
		result := s.background(s.Deploy("web: {image: app, command: [crash], " + policy))
		s.RestartDeployments(30 * time.Second)
		check(t, result(), 1, "")
		s.wantStates("succeeded", "failed")
	})
}

func TestTheLeaderKeepsTheOrderAfterADetachedCommandHasEnded(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		s.Ctl(s.release("1"))
		s.Want(s.heldRelease("2", "--detach"), 0, "the leader continues the deployment with s_web")
		time.Sleep(time.Minute)
		s.wantRelease("s_web", "1")
		s.letMigrate()
		s.wantStates("succeeded", "succeeded")
		s.wantRelease("s_web", "2")
	})
}

func TestARepeatedRequestStartsOneDeployment(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		answers := 0
		lose := func() error {
			if answers++; answers%2 == 1 {
				return rpc.Errorf(errdefs.ErrUnavailable, "the connection is lost")
			}
			return nil
		}
		clitest.OnAnswer(s.Swarm, func(*controlv1.DeployStackResponse) error { return lose() })
		clitest.OnAnswer(s.Swarm, func(*controlv1.RollBackStackResponse) error { return lose() })
		s.Ctl(s.release("1"))
		s.Ctl(s.release("2"))
		s.Ctl("stack rollback s")
		s.wantStates("succeeded", "succeeded", "succeeded")
		s.wantRelease("s_web", "1")
	})
}

func TestACancelledDeploymentStartsNoFurtherChangeAndLetsItsJobEnd(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		s.Ctl(s.release("1"))
		s.Want("stack cancel s", 1, "no deployment of stack s is running")
		result := s.background(s.release("2"))
		shows(s.Swarm, "stack cancel s", "deployment 2 of stack s is cancelled")
		check(t, result(), 1, "", "has cancelled it")
		time.Sleep(time.Minute)
		s.wantRelease("s_web", "1")
		s.Ctl(s.release("2"))
		s.wantRuns("s_migrate", 2)
		s.wantStates("succeeded", "cancelled", "succeeded")
	})
}

func TestANewerDeploymentReplacesTheOlderOneWhoseCommandFails(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		older := s.background(s.release("1"))
		s.Ctl(s.release("2"))
		check(t, older(), 1, "", "deployment 2 of user", "has replaced it")
		s.wantStates("replaced", "succeeded")
		s.wantRelease("s_web", "2")
		if revision := s.View("s_web").GetService().GetTarget(); revision != 1 {
			t.Errorf("web has revision %d, want that the older deployment has not created it", revision)
		}
	})
}

func TestARefusedDeploymentDoesNotReplaceTheRunningOne(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		s.Ctl(s.heldRelease("1", "-d"))
		s.Want(s.file("services: {web: {image: app, secrets: [key]}}\nsecrets: {key: {external: true}}"), 1, "secret key does not exist")
		s.Ctl(asDiff(s.release("2")))
		s.letMigrate()
		s.wantStates("succeeded")
	})
}

func TestAFailedMigrationRunsAgainAndACompletedOneDoesNot(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		for range 2 {
			s.Want(s.file(releaseText("1", "crash", "")), 1, "s_web is not created")
		}
		s.wantRuns("s_migrate", 2)
		for range 2 {
			s.Ctl(s.release("1"))
		}
		s.wantRuns("s_migrate", 3)
	})
}

func TestADeploymentFailsAfterAnHourWithoutProgress(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		s.Ctl(s.heldRelease("1", "-d"))
		time.Sleep(59 * time.Minute)
		if got := s.history("{{.State}}"); got[0] != "running" {
			t.Errorf("after 59 minutes the deployment is %s, want running", got[0])
		}
		time.Sleep(2 * time.Minute)
		shows(s.Swarm, "stack history s 1", "nothing has come closer to its goal for an hour")
		s.letMigrate()
		time.Sleep(time.Minute)
		s.wantStates("failed")
		s.wantRelease("s_web", "")
	})
}

func TestADeploymentWithCanariesEndsWithTheirFate(t *testing.T) {
	t.Parallel()
	web := func(s stackSwarm, v string) string {
		return s.Deploy("web: {image: app, environment: [V=" + v + "], x-skep: {canary: 1}, deploy: {replicas: 3}}")
	}
	for line, want := range map[string][]string{
		"service promote s_web":                     {"succeeded", "succeeded"},
		"service rollback s_web":                    {"succeeded", "cancelled"},
		"service update -d --env-add V=other s_web": {"succeeded", "cancelled"},
		"stack rollback s":                          {"succeeded", "replaced", "succeeded"},
	} {
		t.Run(line, func(t *testing.T) {
			inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
				s.Ctl(web(s, "1"))
				s.Ctl(web(s, "2"))
				s.RestartDeployments(time.Second)
				time.Sleep(time.Minute)
				s.wantStates("succeeded", "awaits promotion")
				s.Ctl(line)
				time.Sleep(time.Minute)
				s.wantStates(want...)
			})
		})
	}
}

func TestTheRemovalOfAStackEndsItsDeploymentAndFreesItsOldConfigs(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		for _, v := range []string{"1", "2", "3"} {
			s.Ctl(s.withPage(v))
		}
		result := s.background(s.heldRelease("4"))
		s.Ctl("stack rm --detach=false s")
		check(t, result(), 1, "", "its stack was removed")
		s.letMigrate()
		time.Sleep(time.Minute)
		snap := s.Snapshot()
		services, records := slices.Collect(snap.Services()), slices.Collect(snap.Deployments())
		if configs := slices.Collect(snap.Files(modelv1.FileKind_FILE_KIND_CONFIG)); len(services)+len(records)+len(configs) > 0 {
			t.Errorf("got %d services, %d deployments and %d configs, want none", len(services), len(records), len(configs))
		}
	})
}

func TestBelowLevel7TheLeaderKeepsADeploymentInItsMemory(t *testing.T) {
	inStackSwarm(t, clitest.Config{Previous: true}, func(s stackSwarm) {
		s.Ctl(s.release("1"))
		s.Ctl(s.release("2"))
		s.Ctl("stack rollback s")
		s.wantStates("succeeded", "succeeded", "succeeded")
		if stored := slices.Collect(s.Snapshot().Deployments()); len(stored) > 0 {
			t.Errorf("the state has %d deployments, which the previous release cannot read", len(stored))
		}
		result := s.background(s.heldRelease("3"))
		s.RestartDeployments(time.Second)
		check(t, result(), 1, "", "a new leader does not continue a deployment", "deploy the stack again")
		s.letMigrate()
		time.Sleep(time.Minute)
		s.wantRelease("s_web", "1")
		s.Ctl(s.heldRelease("3"))
		s.wantRelease("s_web", "3")
		s.wantRuns("s_migrate", 3)
	})
}

func TestADeploymentInMemoryContinuesWhenTheLevelRises(t *testing.T) {
	inStackSwarm(t, clitest.Config{Previous: true}, func(s stackSwarm) {
		s.Ctl(s.release("1"))
		s.Ctl(s.heldRelease("2", "-d"))
		upgradeNodes(s.Swarm)
		s.Ctl("swarm update --feature-level latest")
		s.letMigrate()
		s.wantStates("succeeded", "succeeded")
		s.Ctl("stack rollback s")
		s.wantRelease("s_web", "1")
	})
}

func TestAtLevel7ADeploymentMovesTheLabelsOfAJobWithoutARun(t *testing.T) {
	inStackSwarm(t, clitest.Config{Previous: true}, func(s stackSwarm) {
		deploy := s.Deploy(`job: {image: app, command: [complete], x-skep: {schedule: "0 3 * * *", run-on-deploy: true}, deploy: {mode: replicated-job}}`)
		want := func(when, text string) {
			t.Helper()
			svc := s.Snapshot().ServiceByName("s_job")
			labels := svc.GetSpec().GetLabels()
			if got := fmt.Sprintf("labels %q %q, first run %d, revision %d", labels["skep.stack.schedule"], labels["skep.stack.run"], svc.GetDeployedJob().GetFirstRun(), svc.GetTarget()); got != text {
				t.Errorf("%s: got %s, want %s", when, got, text)
			}
			s.wantRuns("s_job", 1)
		}
		s.Ctl(deploy)
		s.Ctl(deploy)
		want("below level 7", `labels "true" "1", first run 0, revision 1`)
		upgradeNodes(s.Swarm)
		s.Ctl("swarm update --feature-level latest")
		s.Want(deploy, 0, "nothing has changed")
		s.Ctl(deploy)
		want("at level 7", `labels "" "", first run 1, revision 1`)
		s.Ctl(s.Deploy(`job: {image: app, command: [complete], deploy: {mode: replicated-job}}`))
		if schedule := s.View("s_job").GetService().GetSpec().GetSchedule(); schedule != nil {
			t.Errorf("got %v, want that a file without the schedule removes it", schedule)
		}
	})
}

func TestADeploymentWaitsForARunOnANodeThatIsOutOfContact(t *testing.T) {
	inStackSwarm(t, clitest.Config{}, func(s stackSwarm) {
		s.Ctl(s.file(releaseText("1", "complete", "node.hostname==dev03"), "-d"))
		time.Sleep(clitest.StepTime / 2) // a look at the time of a step can miss a state
		s.Await("the start of the migration", func() bool {
			return slices.ContainsFunc(slices.Collect(s.Snapshot().Tasks()), func(t *store.Task) bool { return t.Observed == taskstate.Starting })
		})
		s.Silence(3)
		s.Ctl(s.release("2", "-d"))
		time.Sleep(9 * time.Second)
		s.wantRelease("s_migrate", "1")
		s.PowerOn(3)
		s.wantStates("replaced", "succeeded")
	})
}
