package cli_test

import (
	"bytes"
	"context"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/cli"
	clitest "github.com/skep-project/skep/cli/faketest"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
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
    deploy: {mode: replicated-job}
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

// deployWatched deploys the stack shop, and returns both outputs as one. see can change the swarm between two steps.
func (s stackTest) deployWatched(ctx context.Context, see func(printed string), args ...string) (out string, code int) {
	s.Helper()
	socket, stop, err := s.swarm.Listen()
	if err != nil {
		s.Fatal(err)
	}
	defer stop()
	w := &watchedOutput{see: see}
	code = cli.Main(ctx, slices.Concat([]string{"ctl", "--host", "unix://" + socket, "stack", "deploy", "-c", filepath.Join(s.dir, "shop.yml")}, args, []string{"shop"}),
		iostreams.Streams{In: strings.NewReader(""), Out: w, Err: w, Poll: time.Millisecond, Now: time.Now, Environ: func() []string { return nil }})
	return w.text.String(), code
}

// editService changes a service of the stack shop.
func (s stackTest) editService(key string, change func(*clitest.Swarm, *modelv1.Service)) {
	s.swarm.Edit(func(swarm *clitest.Swarm) {
		for _, v := range swarm.Services {
			if v.GetService().GetSpec().GetName() == "shop_"+key {
				change(swarm, v.GetService())
			}
		}
	})
}

// setRun sets the state of the run of the job migrate.
func (s stackTest) setRun(state modelv1.JobRunState) {
	s.editService("migrate", func(swarm *clitest.Swarm, svc *modelv1.Service) {
		svc.Job = &modelv1.JobStatus{Runs: []*modelv1.JobRun{{Number: 1, State: state, Message: "1 of 1 tasks failed"}}}
		if state == modelv1.JobRunState_JOB_RUN_STATE_COMPLETED {
			swarm.Tasks = append(swarm.Tasks, &controlv1.TaskView{Task: &modelv1.Task{Id: clitest.ID("run"), Service: svc.GetId(), Slot: 1, Run: 1,
				Desired: taskstate.Running, Status: &modelv1.TaskStatus{State: taskstate.Complete}}})
		}
	})
}

// newMigrationTest returns a deployed stack whose job has a run in the state. Its file has new images for app, migrate and admin.
func newMigrationTest(t *testing.T, state modelv1.JobRunState) stackTest {
	s := newStackTest(t)
	s.write("shop.yml", migrationFile)
	check(t, s.run("deploy", "shop"), 0, "Creating service shop_store\nCreating service shop_migrate\nCreating service shop_app\nCreating service shop_admin\n", "overall progress: 4 out of 4 services\n")
	s.setRun(state)
	s.write("shop.yml", strings.NewReplacer("app:1", "app:2", "admin:1", "admin:2").Replace(migrationFile))
	return s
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
	s := newMigrationTest(t, modelv1.JobRunState_JOB_RUN_STATE_RUNNING)
	wantInOrder(t, s.run("diff", "shop").Out, "~ service shop_migrate", "~ service shop_app", "~ service shop_admin")
	updated := false
	out, code := s.deployWatched(t.Context(), func(printed string) {
		if updated && strings.HasPrefix(printed, "shop_migrate:") {
			s.setRun(modelv1.JobRunState_JOB_RUN_STATE_COMPLETED)
			updated = false
		}
		updated = updated || strings.Contains(printed, "Updating service shop_migrate")
	})
	if code != 0 {
		t.Errorf("exit code %d, want 0:\n%s", code, out)
	}
	wantInOrder(t, out, "shop_store: converged", "Updating service shop_migrate", "shop_migrate: converged", "Updating service shop_app", "Updating service shop_admin")

	for _, task := range s.swarm.Tasks {
		task.Task.Status.At = clitest.Ago(time.Minute)
	}
	r := s.run("deploy", "shop")
	s.wantNoChange()
	if r.Code != 0 || strings.Count(r.Err, "overall progress") != 1 {
		t.Errorf("the unchanged stack: exit code %d, want 0 after one read of all services: %s", r.Code, r.Err)
	}
}

func TestAFailedMigrationLeavesItsDependentsUnchanged(t *testing.T) {
	t.Parallel()
	s := newMigrationTest(t, modelv1.JobRunState_JOB_RUN_STATE_FAILED)
	s.write("shop.yml", strings.NewReplacer("app:1", "app:2", "admin:1", "admin:2").Replace(migrationFile)+
		"  worker: {image: app, depends_on: [app]}\n  report: {image: app, deploy: *quick, depends_on: {migrate: {condition: service_completed_successfully, required: false}}}\n")
	// The second deployment finds the run that has failed in the first.
	for _, want := range []string{"Updating service shop_migrate\nCreating service shop_report\n", ""} {
		r := s.run("deploy", "--quiet", "shop")
		if r.Code != 1 || r.Out != want {
			t.Errorf("exit code %d, output %q; want 1 and %q", r.Code, r.Out, want)
		}
		wantInOrder(t, r.Err, "ctl: service shop_app stays unchanged, because service shop_migrate has failed\n", "service shop_admin stays unchanged, because service shop_migrate has failed\n",
			"ctl: service shop_worker is not created, because service shop_migrate has failed\n", "service shop_migrate: run 1 of the job did not complete", "ctl service update --force shop_migrate")
		if want != "" {
			wantInOrder(t, r.Err, "services.report.depends_on.migrate: service shop_migrate has failed; the deployment continues")
		}
	}
}

func TestAnInterruptedDeploymentNamesTheServicesThatWait(t *testing.T) {
	t.Parallel()
	s := newMigrationTest(t, modelv1.JobRunState_JOB_RUN_STATE_RUNNING)
	// The job does not delay a service that depends on another one.
	s.write("shop.yml", strings.ReplaceAll(migrationFile, "app:1", "app:2")+"  cache: {image: redis, deploy: *quick}\n  worker: {image: app, depends_on: {cache: {condition: service_healthy}}}\n")
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	out, code := s.deployWatched(ctx, func(printed string) {
		if strings.HasPrefix(printed, "shop_worker:") {
			interrupt()
		}
	})
	if code == 0 || strings.Contains(out, "Updating service shop_app") || strings.Contains(out, "in the background") {
		t.Errorf("exit code %d, want an error, an unchanged shop_app and no promise to continue:\n%s", code, out)
	}
	wantInOrder(t, out, "Creating service shop_worker", "stack shop is not deployed completely; deploy it again to continue with shop_app\n", "interrupted while waiting for stack shop to converge: ")
}

func TestTheUpdateOfAnEarlierDeploymentDelaysTheDependents(t *testing.T) {
	t.Parallel()
	s := newMigrationTest(t, modelv1.JobRunState_JOB_RUN_STATE_COMPLETED)
	setUpdate := func(state modelv1.UpdateState) {
		s.editService("store", func(_ *clitest.Swarm, svc *modelv1.Service) { svc.Update = &modelv1.UpdateStatus{State: state} })
	}
	setUpdate(modelv1.UpdateState_UPDATE_STATE_UPDATING)
	out, code := s.deployWatched(t.Context(), func(printed string) {
		if strings.HasPrefix(printed, "shop_store:") {
			setUpdate(modelv1.UpdateState_UPDATE_STATE_PAUSED)
		}
	})
	if code != 1 || strings.Contains(out, "Updating service") {
		t.Errorf("exit code %d, want 1 and no update:\n%s", code, out)
	}
}

func TestADependencyThatCannotBeMetCausesAWarning(t *testing.T) {
	t.Parallel()
	const atOnce, ordered = "shop_admin shop_app shop_migrate shop_store", "shop_store shop_migrate shop_app shop_admin"
	const warning = "no effect: all services start at the same time, because "
	for name, tt := range map[string]struct {
		old, new, flag string
		order, want    string
	}{
		"detached":      {flag: "--detach", order: atOnce, want: "line 6: services.app.depends_on.migrate: " + warning + "--detach does not wait for the condition service_completed_successfully\n"},
		"no job":        {old: "{mode: replicated-job}", new: "*quick", order: atOnce, want: warning + "service shop_migrate is no job"},
		"healthy job":   {old: "service_completed_successfully", new: "service_healthy", order: atOnce, want: warning + "service shop_migrate is a job"},
		"cycle":         {old: `17",`, new: `17", depends_on: [app],`, order: atOnce, want: "services.store.depends_on.app: " + warning + "service shop_app is part of a cycle"},
		"missing":       {old: "{store: {", new: "{db: {", order: atOnce, want: warning + "the deployment has no service shop_db\n"},
		"not required":  {old: "{store: {", new: "{db: {condition: service_healthy, required: false}, store: {", order: ordered, want: "depends_on.db: no effect, because the deployment has no service shop_db\n"},
		"needs no wait": {old: "[app]", new: "[app, db]", order: ordered, want: "depends_on.db: no effect, because the deployment has no service shop_db\n"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newStackTest(t)
			s.write("shop.yml", strings.Replace(migrationFile, tt.old, tt.new, 1))
			r := s.run("deploy", strings.Fields("--quiet "+tt.flag+" shop")...)
			check(t, r, 0, "Creating service "+strings.ReplaceAll(tt.order, " ", "\nCreating service ")+"\n", tt.want)
		})
	}
}

func TestADeploymentDoesNotWaitForAScheduledJob(t *testing.T) {
	t.Parallel()
	s := newMigrationTest(t, modelv1.JobRunState_JOB_RUN_STATE_FAILED)
	s.editService("migrate", func(_ *clitest.Swarm, svc *modelv1.Service) { svc.Spec.Schedule = &modelv1.Schedule{Cron: "0 3 * * *"} })
	check(t, s.run("deploy", "shop"), 0, "Updating service shop_app\n", "because job shop_migrate has a schedule, so a deployment starts no run; add x-skep: {run-on-deploy: true} to it\n")
}

func TestAPortIsReleasedBeforeItIsTakenDespiteDependencies(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct{ next, out, warning string }{
		"the next owner waits": {next: "a: {image: app, ports: [8080:80]}, b: {image: app, depends_on: {c: {condition: service_healthy}}}",
			out: "Creating service shop_c\nUpdating service shop_b\nCreating service shop_a\n"},
		"the owner depends on the next one": {next: "a: {image: app, ports: [8080:80]}, b: {image: app, depends_on: [a]}",
			out: "Updating service shop_b\nCreating service shop_a\n", warning: "services.a.ports: no effect: all services start at the same time"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newStackTest(t)
			s.write("shop.yml", "services: {b: {image: app, ports: [8080:80]}}")
			check(t, s.run("deploy", "--detach", "shop"), 0, "Creating service shop_b\n")
			s.write("shop.yml", strings.ReplaceAll("services: {"+tt.next+", c: {image: app}}", "image: app", "image: app, deploy: {update_config: {monitor: 1ms}}"))
			check(t, s.run("deploy", "shop"), 0, tt.out, tt.warning, "3 out of 3 services")
		})
	}
}

func TestARepeatedDeploymentReportsTheResultOfTheUpdateInProgress(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		from, to modelv1.UpdateState
		want     int
	}{
		{modelv1.UpdateState_UPDATE_STATE_UPDATING, modelv1.UpdateState_UPDATE_STATE_COMPLETED, 0},
		{modelv1.UpdateState_UPDATE_STATE_UPDATING, modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED, 1},
		{modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED, modelv1.UpdateState_UPDATE_STATE_ROLLBACK_COMPLETED, 0}, // the files were reverted
		{modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED, modelv1.UpdateState_UPDATE_STATE_ROLLBACK_PAUSED, 1},
	} {
		s := newStackTest(t)
		for _, image := range []string{"nginx:1", "nginx:2"} {
			s.write("shop.yml", strings.Replace(shopFile, "nginx:1", image, 1))
			s.run("deploy", "--detach", "shop")
		}
		setUpdate := func(state modelv1.UpdateState) {
			s.editService("web", func(_ *clitest.Swarm, svc *modelv1.Service) { svc.Update = &modelv1.UpdateStatus{State: state} })
		}
		setUpdate(tt.from)
		out, code := s.deployWatched(t.Context(), func(printed string) {
			if strings.HasPrefix(printed, "shop_web:") {
				setUpdate(tt.to)
			}
		})
		if code != tt.want {
			t.Errorf("from %v to %v: exit code %d, want %d:\n%s", tt.from, tt.to, code, tt.want, out)
		}
	}
}
