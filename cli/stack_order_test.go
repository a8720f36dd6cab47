package cli_test

import (
	"bytes"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/iostreams"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// migrationFile has its services in the opposite order of their names.
const migrationFile = `x-quick: &quick {update_config: {monitor: 1ms}}
services:
  app:
    image: app:1
    deploy: *quick
    depends_on: {migrate: {condition: service_completed_successfully}}
  migrate:
    image: app:1
    command: [complete]
    deploy: {mode: replicated-job, restart_policy: {condition: none}}
    depends_on: {store: {condition: service_healthy}}
  store: {image: "postgres:17", deploy: *quick}
  admin: {image: "admin:1", deploy: *quick, depends_on: [app]}
`

// A watchedOutput calls see with each text that a command prints.
type watchedOutput struct {
	text bytes.Buffer
	see  func(string)
}

func (w *watchedOutput) Write(p []byte) (int, error) {
	w.see(string(p))
	return w.text.Write(p)
}

// deployWatched deploys the stack shop, and returns both outputs as one. It calls see with each text that the command prints.
func (s shop) deployWatched(ctx context.Context, see func(printed string)) (out string, code int) {
	w := &watchedOutput{see: see}
	r := s.RunIn(ctx, iostreams.Streams{Out: w, Err: w}, "stack", "deploy", "-c", filepath.Join(s.dir, "shop.yml"), "shop")
	return w.text.String(), r.Code
}

// deployFirstVersion deploys migrationFile. It writes and returns the next version, with new images for app, migrate and admin, and
// the given program for migrate.
func (s shop) deployFirstVersion(program string) (next string) {
	s.Helper()
	s.write("shop.yml", migrationFile)
	check(s.T, s.run("deploy", "shop"), 0, "Creating service shop_store\nCreating service shop_migrate\nCreating service shop_app\nCreating service shop_admin\n", "overall progress: 4 out of 4 services\n")
	next = strings.NewReplacer("app:1", "app:2", "admin:1", "admin:2", "[complete]", "["+program+"]").Replace(migrationFile)
	s.write("shop.yml", next)
	return next
}

func wantInOrder(t *testing.T, out string, texts ...string) {
	t.Helper()
	rest := out
	for _, text := range texts {
		var found bool
		if _, rest, found = strings.Cut(rest, text); !found {
			t.Fatalf("the output lacks %q at its place in %q:\n%s", text, texts, out)
		}
	}
}

func TestAnApplicationChangesAfterItsMigrationHasCompleted(t *testing.T) {
	t.Parallel()
	inShop(t, func(s shop) {
		s.deployFirstVersion("complete")
		wantInOrder(s.T, s.run("diff", "shop").Out, "~ service shop_migrate", "~ service shop_app", "~ service shop_admin")
		out, code := s.deployWatched(s.Context(), func(printed string) {
			runs := s.View("shop_migrate").GetService().GetJob().GetRuns()
			completed := slices.ContainsFunc(runs, func(r *modelv1.JobRun) bool {
				return r.GetNumber() == 2 && r.GetState() == modelv1.JobRunState_JOB_RUN_STATE_COMPLETED
			})
			if strings.Contains(printed, "Updating service shop_app") && !completed {
				t.Errorf("shop_app is updated while the job has the runs %v", runs)
			}
		})
		if code != 0 {
			t.Errorf("exit code %d, want 0:\n%s", code, out)
		}
		wantInOrder(s.T, out, "Updating service shop_migrate", "shop_migrate: converged", "Updating service shop_app", "Updating service shop_admin")

		r := s.run("deploy", "shop")
		s.wantNoChange()
		if r.Code != 0 || strings.Count(r.Err, "overall progress") != 1 {
			t.Errorf("the unchanged stack: exit code %d, want 0 after one read of all services: %s", r.Code, r.Err)
		}
	})
}

func TestAFailedMigrationLeavesItsDependentsUnchanged(t *testing.T) {
	t.Parallel()
	inShop(t, func(s shop) {
		s.write("shop.yml", s.deployFirstVersion("crash")+
			"  worker: {image: app, depends_on: [app]}\n  report: {image: app, deploy: *quick, depends_on: {migrate: {condition: service_completed_successfully, required: false}}}\n")
		// The second deployment runs the job again.
		for i, want := range []string{"Updating service shop_migrate\nCreating service shop_report\n", "Updating service shop_migrate\n"} {
			r := s.run("deploy", "--quiet", "shop")
			if r.Code != 1 || r.Out != want {
				t.Errorf("exit code %d, output %q; want 1 and %q", r.Code, r.Out, want)
			}
			wantInOrder(s.T, r.Err, "ctl: service shop_app stays unchanged, because service shop_migrate has failed\n", "service shop_admin stays unchanged, because service shop_migrate has failed\n",
				"ctl: service shop_worker is not created, because service shop_migrate has failed\n", fmt.Sprintf("service shop_migrate: run %d of the job did not complete", i+2))
			if i == 0 {
				wantInOrder(s.T, r.Err, "service shop_report is deployed although service shop_migrate has failed, because the dependency is not required")
			}
		}
	})
}

func TestAnInterruptedDeploymentNamesTheServicesThatWait(t *testing.T) {
	t.Parallel()
	inShop(t, func(s shop) {
		// The job does not delay a service that depends on another one.
		s.write("shop.yml", strings.Replace(s.deployFirstVersion("serve"), "admin:2", "admin:1", 1)+"  cache: {image: redis, deploy: *quick}\n  worker: {image: app, depends_on: {cache: {condition: service_healthy}}}\n")
		ctx, interrupt := context.WithCancel(s.Context())
		defer interrupt()
		out, code := s.deployWatched(ctx, func(printed string) {
			if strings.HasPrefix(printed, "shop_worker:") {
				interrupt()
			}
		})
		if code == 0 || strings.Contains(out, "Updating service shop_app") {
			t.Errorf("exit code %d, want an error and an unchanged shop_app:\n%s", code, out)
		}
		wantInOrder(s.T, out, "Creating service shop_worker", "the leader continues the deployment with shop_app; to stop that: ctl stack cancel shop\n", "interrupted while waiting for stack shop to converge: ")
	})
}

func TestTheUpdateOfAnEarlierDeploymentDelaysTheDependents(t *testing.T) {
	t.Parallel()
	inShop(t, func(s shop) {
		next := s.deployFirstVersion("complete")
		breakStore := strings.NewReplacer(`17", deploy: *quick`, `17", command: [crash]`).Replace
		s.write("shop.yml", breakStore(migrationFile))
		check(t, s.run("deploy", "--detach", "shop"), 0, "Updating service shop_store\n")
		s.write("shop.yml", breakStore(next))
		if r := s.run("deploy", "shop"); r.Code != 1 || r.Out != "" {
			t.Errorf("want the exit code 1 and no update, got %v", r)
		}
	})
}

func TestANecessaryConditionThatCanNeverBeMetIsRefused(t *testing.T) {
	t.Parallel()
	const never = " can never be met, because "
	for want, edit := range map[string][2]string{
		"line 6: services.app.depends_on.migrate: service_completed_successfully" + never + "service shop_migrate is no job": {"{mode: replicated-job, restart_policy: {condition: none}}", "*quick"},
		"service_healthy" + never + "service shop_migrate is a job":                                                          {"service_completed_successfully", "service_healthy"},
		never + "the deployment has no service shop_db\n":                                                                    {"{store: {", "{db: {"},
		never + "job shop_migrate has a schedule":                                                                            {"[complete]", "[complete]\n    x-skep: {schedule: 0 3 * * *}"},
		"is part of a cycle of dependencies":                                                                                 {`17",`, `17", depends_on: {app: {condition: service_healthy}},`},
	} {
		inShop(t, func(s shop) {
			s.write("shop.yml", strings.Replace(migrationFile, edit[0], edit[1], 1))
			check(t, s.run("deploy", "shop"), 1, "", want)
			s.wantNoChange()
		})
	}
}

func TestTheOtherDependenciesKeepTheirOrderBesideOneWithoutEffect(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct{ old, new, want string }{
		"cycle":         {`17",`, `17", depends_on: [app],`, "services.store.depends_on.app: no effect, because service shop_app is part of a cycle"},
		"not required":  {"{store: {", "{db: {condition: service_healthy, required: false}, store: {", "depends_on.db: no effect, because the deployment has no service shop_db\n"},
		"needs no wait": {"[app]", "[app, db]", "depends_on.db: no effect, because the deployment has no service shop_db\n"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inShop(t, func(s shop) {
				s.write("shop.yml", strings.Replace(migrationFile, tt.old, tt.new, 1))
				check(t, s.run("deploy", "--quiet", "shop"), 0, "Creating service shop_store\nCreating service shop_migrate\nCreating service shop_app\nCreating service shop_admin\n", tt.want)
			})
		})
	}
}

func TestADetachedDeploymentKeepsTheOrder(t *testing.T) {
	t.Parallel()
	inShop(t, func(s shop) {
		next := s.deployFirstVersion("crash")
		check(t, s.run("deploy", "--detach", "shop"), 0, "Updating service shop_migrate\n", "the leader continues the deployment with shop_app, shop_admin;")
		time.Sleep(time.Minute)
		if image := imageOf(s.Swarm, "shop_app"); !strings.Contains(image, "app:1") {
			t.Errorf("shop_app has the image %s after a failed migration", image)
		}
		s.write("shop.yml", strings.Replace(next, "[crash]", "[complete]", 1))
		check(t, s.run("deploy", "--detach", "shop"), 0, "Updating service shop_migrate\n")
		s.Await("the new image", func() bool { return strings.Contains(imageOf(s.Swarm, "shop_admin"), "admin:2") })
	})
}

func TestPruneRemovesAServiceAfterTheSuccessUnlessItIsInTheWay(t *testing.T) {
	t.Parallel()
	for keys, isInTheWay := range map[string]bool{
		"ports: [80]": false, "volumes: [/srv:/srv:ro]": false, "volumes: [/run/x.sock:/x.sock]": false, "volumes: [/srv:/srv]": true,
		"ports: [8080:80]": true, "ports: [{target: 80, published: 8080, mode: host}]": true, "volumes: [data:/data]": true,
	} {
		clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
			deploy := func(name, program string) string {
				return s.DeployFiles(map[string]string{"stack.yml": "volumes: {data: {}}\nservices: {" + name + ": {image: app, command: [" + program + "], " + keys + "}}"}) + " --prune"
			}
			s.Ctl(deploy("old", "serve"))
			s.Want(deploy("new", "missing"), 1)
			old := s.Snapshot().ServiceByName("s_old") // its record stays until its task has stopped
			if isKept := old != nil && !old.GetRemoving(); isKept == isInTheWay {
				t.Errorf("%s: after a failure, the old service is kept: %v", keys, isKept)
			}
			if out := s.Ctl(deploy("new", "serve")); !isInTheWay && out != "Updating service s_new\nRemoving service s_old\n" {
				t.Errorf("%s: got %q, want the removal last", keys, out)
			}
		})
	}
}

func TestAPortIsReleasedBeforeItIsTakenDespiteDependencies(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct{ next, out, warning string }{
		"the next owner waits": {next: "a: {image: app, ports: [8080:80]}, b: {image: app, depends_on: {c: {condition: service_healthy}}}",
			out: "Creating service shop_c\nUpdating service shop_b\nCreating service shop_a\n"},
		"the owner depends on the next one": {next: "a: {image: app, ports: [8080:80]}, b: {image: app, depends_on: [a]}",
			out: "Updating service shop_b\nCreating service shop_a\n", warning: "services.b.depends_on.a: no effect, because service shop_a is part of a cycle"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inShop(t, func(s shop) {
				s.write("shop.yml", "services: {b: {image: app, ports: [8080:80]}}")
				check(t, s.run("deploy", "--detach", "shop"), 0, "Creating service shop_b\n")
				s.write("shop.yml", strings.ReplaceAll("services: {"+tt.next+", c: {image: app}}", "image: app", "image: app, deploy: {update_config: {monitor: 1ms}}"))
				check(t, s.run("deploy", "shop"), 0, tt.out, tt.warning, "3 out of 3 services")
			})
		})
	}
}

func TestARepeatedDeploymentReportsTheResultOfTheUpdateInProgress(t *testing.T) {
	t.Parallel()
	const updating, rollingBack = modelv1.UpdateState_UPDATE_STATE_UPDATING, modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED
	for _, tt := range []struct {
		first, second, repeated string // the commands of three deployments
		from, to                modelv1.UpdateState
		want                    int
	}{
		{"serve", "serve, v2", "serve, v2", updating, modelv1.UpdateState_UPDATE_STATE_COMPLETED, 0},
		{"serve", "crash", "crash", updating, modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED, 1},
		{"serve", "crash", "serve", rollingBack, modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED, 0},
		{"crash", "crash, v2", "crash", rollingBack, modelv1.UpdateState_UPDATE_STATE_ROLLBACK_PAUSED, 1},
	} {
		clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
			deploy := func(command string) string {
				return s.Deploy("web: {image: nginx, command: [" + command + "], deploy: {update_config: {failure_action: rollback}}}")
			}
			state := func() modelv1.UpdateState { return s.View("s_web").GetService().GetUpdate().GetState() }
			s.Ctl(deploy(tt.first) + " --detach")
			s.Await("a running task", func() bool { return s.View("s_web").GetRunning() == 1 })
			s.Ctl(deploy(tt.second) + " --detach")
			s.Await(tt.from.String(), func() bool { return state() == tt.from })
			if r := s.RunLine(deploy(tt.repeated)); r.Code != tt.want || state() != tt.to {
				t.Errorf("from %v: want %v and the exit code %d, got %v and %v", tt.from, tt.to, tt.want, state(), r)
			}
		})
	}
}
