package commands

import (
	"cmp"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/dockerapi"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/servicestatus"
	"github.com/skep-project/skep/manager/stats"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// A situation is a command, and what each view must say after it about the service s_app.
type situation struct {
	name string
	// before prepares the swarm. It can be nil.
	before func(s *clitest.Swarm)
	// The command is "service create" with the flags and the program, and again "stack deploy" with the keys. Otherwise it is command.
	flags, keys, program string
	command              string

	code int
	// says is a part of the messages of the command. timesOut is true if it waits until its timeout.
	says     string
	timesOut bool
	// later is the time after the command at which the views are read.
	later time.Duration
	state controlv1.ServiceStatus_State
	// replicas is the column of "service ls". In a crash loop, the swarm is looked at between two attempts.
	replicas string
	// missing and down are the metrics.
	missing int
	down    bool
	// headline is the beginning of the web UI and of "ctl explain" without a name.
	headline string
}

const (
	allRun     = "All services are running."
	global     = "--mode global"
	job        = "--mode replicated-job --restart-condition none"
	probe      = "--publish 8080:80 --health-tcp 80"
	ownVolumes = " --mount source=db-{{.Task.Slot}},target=/data"
	update     = "service update --timeout 1m "
)

func create(flags, program string) string {
	return "service create --timeout 1m --name s_app " + flags + " alpine " + program
}

// with returns a preparation that creates the service, and then takes the steps.
func with(flags string, steps ...func(*clitest.Swarm)) func(*clitest.Swarm) {
	return func(s *clitest.Swarm) {
		s.Ctl(create(flags, "serve"))
		for _, step := range steps {
			step(s)
		}
	}
}

func do(line string) func(*clitest.Swarm) { return func(s *clitest.Swarm) { s.Ctl(line) } }

var (
	pause    = do("node update --availability pause dev02")
	drain    = do("node update --availability drain dev02")
	powerOff = func(s *clitest.Swarm) { s.PowerOff(2) }
	// onLoopback creates the service with a port that clients cannot reach.
	onLoopback = func(s *clitest.Swarm) { s.Want(create("--publish 8080:80", "loopback"), 1, "only on loopback") }
)

var situations = []situation{
	{name: "replicas run", flags: "--replicas 2", keys: "deploy: {replicas: 2}", state: servicestatus.Converged, replicas: "2/2", headline: allRun},
	{name: "no replicas", flags: "--replicas 0", keys: "deploy: {replicas: 0}", state: servicestatus.Idle, replicas: "0/0", headline: allRun},
	{name: "a replica never becomes healthy", program: "hang", code: 1, timesOut: true, says: "0 of 1 tasks run",
		state: servicestatus.Progressing, replicas: "0/1", missing: 1, down: true, headline: "s_app is starting."},
	{name: "a replica crashes", program: "crash", code: 1, timesOut: true, says: "last failure: task: non-zero exit (1)",
		state: servicestatus.Down, replicas: "0/1", missing: 1, down: true, headline: "s_app fails on"},
	{name: "a replica that is restarted completes", program: "complete", code: 1, timesOut: true, says: "last failure: its program has ended",
		state: servicestatus.Down, replicas: "0/1", missing: 1, down: true, headline: "s_app fails on"},
	{name: "the image does not exist", program: "missing", code: 1, says: "no such image",
		state: servicestatus.Down, replicas: "0/1", missing: 1, down: true, headline: "s_app fails on"},
	{name: "no node fits a replica", flags: "--constraint node.labels.a==b", keys: "deploy: {placement: {constraints: [node.labels.a==b]}}", code: 1, timesOut: true,
		says: "no suitable node", state: servicestatus.Down, replicas: "0/1", missing: 1, down: true, headline: "s_app waits for a node."},
	{name: "a replica fails without a restart", flags: "--restart-condition none", keys: `restart: "no"`, program: "crash", code: 1, says: "does not restart it",
		state: servicestatus.Failed, replicas: "0/1", missing: 1, down: true, headline: "s_app fails on"},
	{name: "a replica uses its attempts", flags: "--restart-max-attempts 1", keys: "deploy: {restart_policy: {max_attempts: 1}}", program: "crash", code: 1,
		says: "does not restart it", state: servicestatus.Failed, replicas: "0/1", missing: 1, down: true, headline: "s_app fails on"},
	{name: "a replica completes without a restart", flags: "--restart-condition none", keys: `restart: "no"`, program: "complete", says: "replicated-job",
		state: servicestatus.Completed, replicas: "0/1", headline: "s_app has completed"},
	{name: "a replica completes, and would restart after a failure", flags: "--restart-condition on-failure", keys: "restart: on-failure", program: "complete",
		says: "replicated-job", state: servicestatus.Completed, replicas: "0/1", headline: "s_app has completed"},
	{name: "a replica with a port completes", flags: "--restart-condition none --publish 8080:80", keys: `restart: "no", ports: ["8080:80"]`, program: "complete",
		code: 1, says: "has a port or a health check", state: servicestatus.Failed, replicas: "0/1", missing: 1, down: true, headline: "s_app has ended"},
	{name: "a replica with a health check completes", flags: "--restart-condition none --health-cmd true", keys: `restart: "no", healthcheck: {test: "true"}`,
		program: "complete", code: 1, says: "has a port or a health check", state: servicestatus.Failed, replicas: "0/1", missing: 1, down: true, headline: "s_app has ended"},
	{name: "a published port is on loopback", flags: probe, keys: `ports: ["8080:80"], x-skep: {health-tcp: 80}`, program: "loopback", code: 1,
		says: "answers only on loopback", state: servicestatus.Failed, replicas: "1/1", headline: "s_app answers only on loopback."},
	{name: "loopback is allowed", flags: probe + " --health-allow-loopback", keys: `ports: ["8080:80"], x-skep: {health-tcp: 80, health-allow-loopback: true}`,
		program: "loopback", says: "answers only on loopback", state: servicestatus.Degraded, replicas: "1/1", headline: "s_app answers only on loopback."},
	{name: "a port on loopback is not published", flags: "--health-tcp 80", keys: "x-skep: {health-tcp: 80}", program: "loopback",
		state: servicestatus.Converged, replicas: "1/1", headline: allRun},
	{name: "a port without a probe is on loopback", flags: "--publish 8080:80", keys: `ports: ["8080:80"]`, program: "loopback", code: 1,
		says: "port 80 is published, but answers only on loopback", state: servicestatus.Failed, replicas: "1/1", headline: "s_app answers only on loopback."},
	{name: "one of two host ports is on loopback", command: create("--publish published=81,target=81,mode=host --publish published=80,target=80,mode=host", "loopback"),
		code: 1, says: "one of the published ports 80, 81 answers only on loopback", state: servicestatus.Failed, replicas: "1/1", headline: "s_app answers only on loopback."},
	{name: "a program initializes on loopback", flags: "--publish 8080:80", keys: `ports: ["8080:80"]`, program: "init",
		state: servicestatus.Converged, replicas: "1/1", headline: allRun},
	{name: "an update without a probe ends on loopback", before: with("--publish 8080:80"), command: update + "--args loopback s_app", code: 1,
		says: "ctl service update --health-tcp 80 --health-allow-loopback s_app", state: servicestatus.Failed, replicas: "1/1", headline: "s_app answers only on loopback."},
	{name: "a new probe allows loopback", before: onLoopback, command: update + "--health-tcp 80 --health-allow-loopback s_app",
		says: "answers only on loopback", state: servicestatus.Degraded, replicas: "1/1", headline: "s_app answers only on loopback."},
	{name: "a port on loopback is not published any more", before: onLoopback, command: update + "--publish-rm 80 s_app",
		state: servicestatus.Converged, replicas: "1/1", headline: allRun},
	{name: "a replica is withdrawn", flags: "--health-tcp 80 --health-action withdraw", keys: "x-skep: {health-tcp: 80, health-action: withdraw}", program: "sick",
		code: 1, timesOut: true, says: "withdrawn: unhealthy: lags", state: servicestatus.Down, replicas: "0/1", missing: 1, down: true, headline: "s_app fails its health check"},

	{name: "global tasks run", flags: global, keys: "deploy: {mode: global}", state: servicestatus.Converged, replicas: "3/3", headline: allRun},
	{name: "global tasks crash", flags: global, keys: "deploy: {mode: global}", program: "crash", code: 1, timesOut: true, says: "last failure",
		state: servicestatus.Down, replicas: "0/3", missing: 3, down: true, headline: "s_app fails on"},
	{name: "one global task crashes", flags: global, keys: "deploy: {mode: global}", program: "crash-on-3", code: 1, timesOut: true, says: "last failure",
		state: servicestatus.Degraded, replicas: "2/3", missing: 1, headline: "s_app fails on dev03."},
	{name: "global tasks fail without a restart", flags: global + " --restart-condition none", keys: `restart: "no", deploy: {mode: global}`, program: "crash", code: 1,
		says: "does not restart it", state: servicestatus.Failed, replicas: "0/3", missing: 3, down: true, headline: "s_app fails on"},
	{name: "global tasks complete", flags: global + " --restart-condition none", keys: `restart: "no", deploy: {mode: global}`, program: "complete",
		state: servicestatus.Completed, replicas: "0/3", headline: "s_app has completed"},
	{name: "no node has room for a global task", flags: global + " --reserve-memory 2g", keys: "deploy: {mode: global, resources: {reservations: {memory: 2g}}}", code: 1,
		says: "none of its tasks runs", state: servicestatus.Down, replicas: "0/3", missing: 3, down: true, headline: "s_app waits for a node."},
	{name: "one node has no room for a global task", before: do("service create --name big --reserve-memory 900m --constraint node.hostname==dev02 alpine"),
		flags: global + " --reserve-memory 500m", keys: "deploy: {mode: global, resources: {reservations: {memory: 500m}}}", code: 4, says: "lacks 1 of 3 tasks",
		state: servicestatus.Degraded, replicas: "2/3", missing: 1, headline: "s_app waits for a node."},
	{name: "no node fits a global service", flags: global + " --constraint node.labels.a==b", keys: "deploy: {mode: global, placement: {constraints: [node.labels.a==b]}}",
		code: 1, says: "does not satisfy the constraints", state: servicestatus.Down, replicas: "0/0", down: true, headline: "s_app runs on no node."},
	{name: "a constraint excludes a node that is down", before: powerOff, flags: global + " --constraint node.hostname!=dev02",
		keys: "deploy: {mode: global, placement: {constraints: [node.hostname!=dev02]}}", state: servicestatus.Converged, replicas: "2/2", headline: "dev02"},
	{name: "a new global service beside a drained node", before: drain, flags: global, keys: "deploy: {mode: global}",
		state: servicestatus.Converged, replicas: "2/2", headline: allRun},
	{name: "a new global service beside a paused node", before: pause, flags: global, keys: "deploy: {mode: global}", code: 4, says: "lacks 1 of 3 tasks",
		state: servicestatus.Degraded, replicas: "2/3", headline: allRun + "\ns_app leaves out a node."},
	{name: "a new global service beside a node that is down", before: powerOff, flags: global, keys: "deploy: {mode: global}", code: 4, says: "lacks 1 of 3 tasks",
		state: servicestatus.Degraded, replicas: "2/3", headline: "dev02"},
	{name: "global tasks complete beside a paused node", before: pause, flags: global + " --restart-condition none", keys: `restart: "no", deploy: {mode: global}`,
		program: "complete", code: 4, says: "lacks 1 of 3 tasks", state: servicestatus.Degraded, replicas: "0/3", headline: allRun + "\ns_app leaves out a node."},
	{name: "the image is missing beside a paused node", before: pause, flags: global, keys: "deploy: {mode: global}", program: "missing", code: 1, says: "no such image",
		state: servicestatus.Down, replicas: "0/3", missing: 2, down: true, headline: "s_app fails on"},
	{name: "one of three replicas with a port completes", flags: "--replicas 3 --restart-condition on-failure --publish 8080:80", program: "complete-on-3",
		keys: `restart: on-failure, ports: ["8080:80"], deploy: {replicas: 3}`, code: 1, says: "1 of 3 tasks have completed",
		state: servicestatus.Failed, replicas: "2/3", missing: 1, headline: "s_app has ended"},

	{name: "a job completes", flags: job, keys: "deploy: {mode: replicated-job}", program: "complete",
		state: servicestatus.Completed, replicas: "0/1 (1/1 completed)", headline: allRun},
	{name: "a job fails", flags: job, keys: "deploy: {mode: replicated-job, restart_policy: {condition: none}}", program: "crash", code: 1, says: "run 1 of the job did not complete",
		state: servicestatus.Failed, replicas: "0/1 (0/1 completed)", headline: "s_app has failed in its last run."},
	{name: "a job waits for its schedule", flags: job + " --schedule @yearly", keys: `deploy: {mode: replicated-job}, x-skep: {schedule: "@yearly"}`,
		state: servicestatus.Idle, replicas: "0/1 (0/1 completed)", headline: allRun},
	{name: "a global job completes", flags: "--mode global-job", keys: "deploy: {mode: global-job}", program: "complete",
		state: servicestatus.Completed, replicas: "0/0 (3/3 completed)", headline: allRun},
	{name: "a global job beside a paused node", before: pause, flags: "--mode global-job", keys: "deploy: {mode: global-job}", program: "complete", code: 4,
		says: "dev02 is paused", state: servicestatus.Degraded, replicas: "0/0 (2/3 completed)", headline: allRun},

	{name: "an update", before: with("--replicas 2"), command: update + "--env-add V=2 s_app", state: servicestatus.Converged, replicas: "2/2", headline: allRun},
	{name: "canaries", before: with("--replicas 2"), command: update + "--canary 1 --env-add V=2 s_app", says: "ctl service promote",
		state: servicestatus.AwaitsPromotion, replicas: "2/2", headline: allRun},
	{name: "an update is paused before a stop", before: with("--replicas 2"), command: update + "--args missing s_app", code: 1, says: "update paused: task s_app.1 was rejected: no such image",
		state: servicestatus.Failed, replicas: "2/2", headline: allRun + "\nThe update of s_app is paused"},
	{name: "an update is paused after a crash", before: with(""), command: update + "--args crash s_app", code: 1, says: "is down, none of its tasks runs",
		state: servicestatus.Failed, replicas: "0/1", missing: 1, down: true, headline: "s_app has a paused update."},
	{name: "an update is rolled back", before: with("--update-failure-action rollback"), command: update + "--args crash s_app", code: 1,
		says: "task s_app.1 had failed: task: non-zero exit (1)", state: servicestatus.Converged, replicas: "1/1", headline: allRun},
	{name: "an updated task fails without a restart", before: with("--restart-condition none --update-monitor 100ms"), command: update + "--args crash s_app",
		later: 2 * time.Second, state: servicestatus.Failed, replicas: "0/1", missing: 1, down: true, headline: "s_app fails on"},
	{name: "an updated task completes", before: with("--restart-condition none"), command: update + "--args complete s_app",
		state: servicestatus.Completed, replicas: "0/1", headline: "s_app has completed"},
	{name: "a global update beside a drained node", before: with(global, drain), command: update + "--env-add V=2 s_app",
		state: servicestatus.Converged, replicas: "2/2", headline: allRun},
	{name: "a global update beside a paused node", before: with(global, pause), command: update + "--env-add V=2 s_app", code: 4, says: "dev02 is paused",
		state: servicestatus.Degraded, replicas: "3/3", headline: allRun + "\ns_app leaves out a node."},
	{name: "a global update beside a node that is down", before: with(global, powerOff), command: update + "--env-add V=2 s_app", code: 4, says: "dev02 is down",
		state: servicestatus.Degraded, replicas: "2/3", headline: "dev02"},
	{name: "the only node of a global update is paused", before: with(global+" --constraint node.hostname==dev02", pause), command: update + "--env-add V=2 s_app",
		code: 4, says: "dev02 is paused", state: servicestatus.Degraded, replicas: "1/1", headline: allRun + "\ns_app leaves out a node."},
	{name: "an update of replicas beside a node that is down", before: with("--replicas 3", powerOff), command: update + "--env-add V=2 s_app",
		state: servicestatus.Converged, replicas: "3/3", headline: "dev02"},
	{name: "the data of one replica is on a node that is down", before: with("--replicas 3"+ownVolumes, powerOff),
		command: update + "--env-add V=2 s_app", code: 4, says: "on dev02, which is down", state: servicestatus.Degraded, replicas: "2/3", missing: 1, headline: "dev02"},
	{name: "the data of the only replica is on a node that is down", before: with("--constraint node.hostname==dev02 --mount source=db,target=/data", powerOff),
		command: update + "--env-add V=2 s_app", code: 1, says: "none of its tasks runs", state: servicestatus.Down, replicas: "0/1", missing: 1, down: true, headline: "dev02"},
	{name: "an update beside a lost replica ends on loopback", before: with("--replicas 3 "+probe+ownVolumes, powerOff), command: update + "--args loopback s_app", code: 1,
		says: "answers only on loopback", state: servicestatus.Failed, replicas: "2/3", missing: 1, headline: "dev02"},
	{name: "an update tolerates a failed successor", before: with("--replicas 3 --update-max-failure-ratio 0.5 --restart-condition none" + ownVolumes),
		command: update + "--args missing-on-3 s_app", code: 1, timesOut: true, state: servicestatus.Degraded, replicas: "3/3", headline: "s_app has a task of an earlier version."},
	{name: "the successor of the last task completes", command: update + "--args complete s_app", code: 1,
		before: func(s *clitest.Swarm) {
			s.Ctl("network create front")
			with("--replicas 2 --restart-condition on-failure --network front")(s)
		},
		timesOut: true, says: "1 of 2 tasks run", state: servicestatus.Degraded, replicas: "1/2", headline: "s_app has a task of an earlier version."},
	{name: "a node is silent", before: with("--replicas 3", func(s *clitest.Swarm) { s.Silence(2) }), command: "service scale --timeout 1m s_app=3", code: 1, timesOut: true,
		says: "its node is lost", state: servicestatus.Degraded, replicas: "2/3", missing: 1, headline: "dev02"},
}

func TestEachViewAndExitCodeAgreesWithTheStatus(t *testing.T) {
	t.Parallel()
	for _, want := range situations {
		commands := map[string]func(*clitest.Swarm) string{"command": func(*clitest.Swarm) string { return want.command }}
		if program := cmp.Or(want.program, "serve"); want.command == "" {
			commands = map[string]func(*clitest.Swarm) string{
				"create": func(*clitest.Swarm) string { return create(want.flags, program) },
				"deploy": func(s *clitest.Swarm) string {
					return s.Deploy(fmt.Sprintf("app: {image: alpine, command: [%s], %s}", program, want.keys))
				},
			}
		}
		for name, command := range commands {
			for version, cfg := range bothManagers {
				t.Run(fmt.Sprint(want.name, "/", name, "/", version), func(t *testing.T) {
					t.Parallel()
					clitest.InSwarm(t, cfg, func(s *clitest.Swarm) {
						if want.before != nil {
							want.before(s)
						}
						if r := s.Want(command(s), want.code, want.says); r.Took >= time.Minute-time.Second != want.timesOut {
							t.Errorf("want a timeout: %v, got %v", want.timesOut, r)
						}
						checkViews(s, want)
					})
				})
			}
		}
	}
}

func checkViews(s *clitest.Swarm, want situation) {
	time.Sleep(want.later)
	for end := time.Now().Add(time.Minute); want.program != "" && isBetweenCrashes(s) && time.Now().Before(end); {
		time.Sleep(clitest.StepTime)
	}
	status := s.View("s_app").GetStatus()
	if status.GetState() != want.state {
		s.Errorf("the state is %v, want %v: %v", status.GetState(), want.state, status)
	}
	if got := strings.TrimSpace(s.Ctl("service ls --filter name=s_app --format {{.Replicas}}")); got != want.replicas {
		s.Errorf("service ls shows %q, want %q", got, want.replicas)
	}
	var running, desired uint64
	_, _ = fmt.Sscanf(want.replicas, "%d/%d", &running, &desired)
	if v := s.View("s_app"); v.GetService().GetSpec().GetGlobal() != nil && v.GetLeftOut() < desired {
		desired -= v.GetLeftOut() // as in Docker
	}
	if got := dockerReplicas(s); got != fmt.Sprintf("%d/%d", running, desired) {
		s.Errorf("Docker's API has %s tasks, want %d/%d", got, running, desired)
	}
	counts := stats.CountObjects(s.Snapshot(), s.Snapshot().Now())
	if missing, down := counts.MissingTasks["s_app"], counts.DownServices["s_app"] == 1; missing != want.missing || down != want.down {
		s.Errorf("the metrics have %d missing tasks and down %v, want %d and %v", missing, down, want.missing, want.down)
	}
	if got := s.RunLine("explain"); !strings.HasPrefix(got.Out, want.headline) {
		s.Errorf("want the headline %q, got %v", want.headline, got)
	}
	isWell := want.state == servicestatus.Converged || want.state == servicestatus.Completed
	if got := s.RunLine("explain s_app"); !isWell && strings.Contains(got.Out, "no fault found") {
		s.Errorf("want a finding, got %v", got)
	}
}

// dockerReplicas returns the column that "docker service ls" would show for s_app.
func dockerReplicas(s *clitest.Swarm) string {
	cc, err := rpc.DialUnix(clitest.Socket, rpc.WithDialer(s.Dial)...)
	if err != nil {
		s.Fatal(err)
	}
	defer cc.Close()
	answer := httptest.NewRecorder()
	dockerapi.New(dockerapi.Config{Control: controlv1.NewControlClient(cc), Log: slog.New(slog.DiscardHandler)}).Handler().
		ServeHTTP(answer, httptest.NewRequestWithContext(s.Context(), http.MethodGet, `/v1.44/services?status=true&filters={"name":["s_app"]}`, nil))
	var services []struct {
		ServiceStatus struct{ RunningTasks, DesiredTasks int }
	}
	if err := json.Unmarshal(answer.Body.Bytes(), &services); err != nil || len(services) != 1 {
		s.Fatalf("Docker's API has answered %s: %v", answer.Body, err)
	}
	return fmt.Sprintf("%d/%d", services[0].ServiceStatus.RunningTasks, services[0].ServiceStatus.DesiredTasks)
}

// isBetweenCrashes reports whether a task of a crash loop runs at the moment.
func isBetweenCrashes(s *clitest.Swarm) bool {
	for _, slot := range s.View("s_app").GetStatus().GetSlots() {
		if slot.GetRunning() && !slot.GetReady() || slot.GetPhase() == servicestatus.SlotStarting && slot.GetFailure() != nil {
			return true
		}
	}
	return false
}

func TestANodeThatIsLeftOutIsNamedUntilItHasTheVersion(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		deploy := func(version string) string {
			return s.Deploy("agent: {image: alpine, environment: [V="+version+"], deploy: {mode: global}}",
				"web: {image: alpine, environment: [V="+version+"], depends_on: {agent: {condition: service_healthy}}}")
		}
		s.Ctl(deploy("1"))
		pause(s)
		for range 2 {
			s.Want(deploy("2"), 4, "service s_agent lacks 1 of 3 tasks in its present version: dev02 is paused")
		}
		if got := s.View("s_web").GetTemplate().GetContainer().GetEnv(); got[0] != "V=2" {
			t.Errorf("the dependent service has %v, want the new version", got)
		}
		s.Ctl("node update --availability active dev02")
		s.Ctl(deploy("2"))
	})
}

func TestAFailureIsNotHiddenByANodeThatIsLeftOut(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		pause(s)
		s.Want(s.Deploy("agent: {image: alpine, deploy: {mode: global}}", `web: {image: alpine, command: [crash], restart: "no"}`), 1, "dev02 is paused", "does not restart it")
	})
}

func TestADeploymentWarnsOfAServiceThatStaysAtZeroReplicas(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{}, func(s *clitest.Swarm) {
		deploy := s.Deploy("db: {image: alpine}")
		s.Ctl(deploy)
		s.Ctl("service scale s_db=0")
		s.Want(deploy, 0, "service s_db stays at 0 replicas")
	})
}
