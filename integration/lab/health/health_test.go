//go:build lab

package health

import (
	"os"
	"strings"
	"testing"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/integration/internal/lab"
)

func TestMain(m *testing.M) {
	lab.Init()
	os.Exit(m.Run())
}

// A swarm is a manager, m1, and a worker, w1, with the service web on w1. Its only container is
// healthy while the file /tmp/srv/healthy exists on w1.
type swarm struct{ *fixture.Stage }

// web creates the service. The server listens at once, so only its health keeps clients away.
const web = `ctl service create -q -d --no-resolve-image --name web --publish 8080:8080 --constraint node.hostname==w1 ` +
	`--restart-delay 100ms --update-monitor 500ms --stop-grace-period 1s --mount type=bind,source=/tmp/srv,target=/srv ` +
	`--health-cmd 'cat /srv/healthy' --health-interval 500ms --health-start-interval 100ms --health-start-period 1m ` +
	`alpine httpd -f -p 0.0.0.0:8080 -h /srv`

const (
	// connect asks the published port for a page. refused is its output without a healthy container.
	connect = `timeout 2 busybox wget -qO- http://w1:8080/page 2>&1`
	refused = "refused"
	// current shows the state of the current task.
	current = `ctl service ps -f desired-state=running --format '{{.CurrentState}}' web`
)

func TestHealthChecks(t *testing.T) {
	s := &swarm{fixture.NewHosts(t, "m1", "w1")}
	s.Must("m1", "ctl swarm init")
	s.Must("w1", "ctl swarm join --token "+strings.TrimSpace(s.Must("m1", "ctl swarm join-token -q worker"))+" m1:2377")
	s.Must("w1", "mkdir /tmp/srv && echo hello >/tmp/srv/page")
	s.Must("m1", web)
	for _, tt := range []struct {
		name string
		run  func(*swarm)
	}{
		{"a task gets no connections before it is healthy", startsHealthy},
		{"a healthy container outlives a restart of the daemon", restart},
		{"an unhealthy task is replaced", replace},
		{"an update stops if its new task never becomes healthy", update},
		{"an update fails if clients cannot reach the port any more", loopback},
		{"a published port on loopback is found without a probe", loopbackWithoutProbe},
	} {
		if !t.Run(tt.name, func(t *testing.T) { tt.run(&swarm{&fixture.Stage{T: t, Ctx: s.Ctx, Lab: s.Lab, Hosts: s.Hosts}}) }) {
			break // the next test needs the state that this one leaves
		}
	}
}

// task returns the id of the current task.
func (s *swarm) task() string {
	s.Helper()
	return strings.TrimSpace(s.Must("m1", "ctl service ps -q --no-trunc -f desired-state=running web"))
}

func startsHealthy(s *swarm) {
	s.Until("m1", current, "Starting")
	s.Until("w1", "nsenter --net=/run/skep/netns/"+s.task()+" busybox wget -qO- http://127.0.0.1:8080/page", "hello")
	s.Until("m1", connect, refused)
	s.Must("m1", current, "Starting")
	s.Must("m1", "ctl explain web", "web.1: it started on w1 ", "but is not healthy yet\n  its health check is: cat /srv/healthy\n")
	s.Must("w1", "touch /tmp/srv/healthy")
	s.Until("m1", current, "Running")
	s.Until("m1", connect, "hello")
}

func restart(s *swarm) {
	const process = `cat /run/skep/containerd/state/io.containerd.runtime.v2.task/skep/*/init.pid`
	task, pid := s.task(), s.Must("w1", process)
	const helper = "pgrep -fx /.skep-hc"
	s.Until("w1", "pgrep -cfx /.skep-hc", "1")
	former := strings.TrimSpace(s.Must("w1", helper))
	w1 := s.Hosts["w1"]
	if err := w1.KillDaemon(s.Ctx); err != nil {
		s.Fatal(err)
	}
	s.Must("m1", connect, "hello")
	if err := w1.StartDaemon(s.Ctx); err != nil {
		s.Fatal(err)
	}
	s.Until("w1", "ctl info", "Swarm: active")
	s.Until("w1", `now=$(`+helper+`); [ "$now" -ne `+former+` ] && echo only a new helper`, "only a new helper")
	s.Must("m1", connect, "hello")
	s.Must("m1", current, "Running")
	if got, its := s.task(), s.Must("w1", process); got != task || its != pid {
		s.Errorf("after the restart: task %s with process %s, want %s with %s", got, its, task, pid)
	}
}

func replace(s *swarm) {
	task := s.task()
	s.Must("w1", "rm /tmp/srv/healthy")
	s.Until("m1", "ctl service ps --no-trunc web", `"unhealthy: cat: can't open '/srv/healthy': No such file or directory"`)
	s.Until("m1", current, "Starting")
	s.Until("m1", connect, refused)
	s.Must("w1", "touch /tmp/srv/healthy")
	s.Until("m1", current, "Running")
	s.Until("m1", connect, "hello")
	s.Must("m1", "ctl explain web", "web.1: it runs, after ", ": unhealthy: cat: can't open '/srv/healthy': No such file or directory\n")
	if got := s.task(); got == task {
		s.Errorf("the task is still %s, want another one", got)
	}
}

func update(s *swarm) {
	s.MustExit("m1", `ctl service update --update-order start-first --health-cmd "echo broken; exit 1" --health-start-period 100ms --health-retries 2 web`, 1,
		"service update paused", "unhealthy: broken")
	s.Must("m1", "ctl explain web", "web: update paused: task ", ": unhealthy: broken\n  ctl service update web continues it")
	s.Must("m1", connect, "hello")
	s.Must("m1", "ctl service inspect --pretty web", "Healthcheck:", "CMD-SHELL echo broken; exit 1")
}

// loopback uses a service whose server listens at the address in its variable AT, or else at its host name.
func loopback(s *swarm) {
	const page, answer = `timeout 2 busybox wget -qO- http://w1:8081/page 2>&1`, `ctl service ps -f desired-state=running --format '{{.Probe}}' app`
	s.Must("m1", `ctl service rm web && ctl service create -q --no-resolve-image --name app --publish 8081:80 --constraint node.hostname==w1 `+
		`--update-order start-first --update-failure-action rollback --update-monitor 500ms --rollback-monitor 500ms --stop-grace-period 1s `+
		`--mount type=bind,source=/tmp/srv,target=/srv --health-http 80/page --health-interval 500ms `+
		`alpine sh -c 'exec httpd -f -h /srv -p ${AT:-$(hostname -i)}:80'`)
	s.Must("m1", answer, "address")
	s.Until("m1", page, "hello")

	s.MustExit("m1", "ctl service update --env-add AT=127.0.0.1 app", 1, "port 80 answers only on loopback", "--health-allow-loopback")
	s.Must("m1", page, "hello")

	s.Must("m1", "ctl service update --env-add AT=127.0.0.1 --health-allow-loopback app 2>&1", "port 80 is published, but answers only on loopback")
	s.Must("m1", answer, "loopback")
	s.Must("m1", "ctl explain app", "app.1: port 80 is published, but answers only on loopback")
	s.Must("m1", "ctl explain", "app answers only on loopback.")
}

// loopbackWithoutProbe uses the service local, and the service plain with one server on all addresses and one on loopback. The name
// server of the node listens on port 53 of each container.
func loopbackWithoutProbe(s *swarm) {
	// The whole wait for this service is longer than a command of the lab may take.
	s.Must("m1", "ctl service rm app && ctl service create -d --no-resolve-image --name local --publish 8083:80 --constraint node.hostname==w1 "+
		"--stop-grace-period 1s alpine httpd -f -p 127.0.0.1:80")
	s.Must("m1", `ctl service create -q --no-resolve-image --name plain --publish 8082:80 --publish 8053:53 --constraint node.hostname==w1 `+
		`--stop-grace-period 1s alpine sh -c 'httpd -p 127.0.0.1:81 && exec httpd -f -p 80'`)
	s.Must("m1", "ctl explain plain", "no fault found")
	s.MustExit("m1", "ctl service scale local=1", 1, "port 80 is published, but answers only on loopback", "--health-tcp 80 --health-allow-loopback local")
	s.Must("m1", "ctl explain local", "local.1: port 80 is published, but answers only on loopback")

	s.MustExit("m1", "ctl service update --publish-add 8084:81 plain", 1, "one of the published ports 53, 80, 81 answers only on loopback")
	s.Must("m1", "ctl service update --publish-rm 81 plain")
	s.Must("m1", "ctl explain plain", "no fault found")
}
