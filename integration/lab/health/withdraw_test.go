//go:build lab

package health

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/integration/internal/fixture"
)

func TestAWithdrawnTaskGetsConnectionsOnlyByItsHostName(t *testing.T) {
	s := fixture.NewHosts(t, "m1", "w1")
	s.Must("m1", "ctl swarm init && ctl network create members")
	s.Must("w1", "ctl swarm join --token "+strings.TrimSpace(s.Must("m1", "ctl swarm join-token -q worker"))+" m1:2377")
	s.Must("w1", "mkdir /tmp/srv && echo hello >/tmp/srv/page")
	s.Must("m1", `ctl service create -q -d --no-resolve-image --name client --network members --constraint node.hostname==m1 alpine sleep 1d`)
	s.Must("m1", `ctl service create -q -d --no-resolve-image --name web --hostname 'web{{.Task.Slot}}' --network members --publish 8080:8080 `+
		`--constraint node.hostname==w1 --mount type=bind,source=/tmp/srv,target=/srv `+
		`--health-cmd 'cat /srv/healthy' --health-interval 500ms --health-action withdraw alpine httpd -f -p 0.0.0.0:8080 -h /srv`)
	const (
		byHostName    = `ctl exec client.1 timeout 2 wget -Y off -qO- http://web1:8080/page 2>&1`
		byServiceName = `ctl exec client.1 timeout 2 wget -Y off -qO- http://web:8080/page 2>&1`
		viaManager    = `timeout 2 busybox wget -qO- http://m1:8080/page 2>&1`
		allTasks      = `ctl service ps -q web`
	)
	wantWithdrawn := func() {
		t.Helper()
		s.Until("m1", current, "Withdrawn")
		s.Until("m1", byHostName, "hello")
		for _, command := range []string{connect, viaManager, byServiceName} {
			s.Until("m1", command, refused)
		}
		s.Must("m1", "ctl service ls -f name=web", "0/1")
		s.Must("m1", "ctl service ps --no-trunc web", "unhealthy: cat: can't open '/srv/healthy'")
	}
	wantAvailable := func() {
		t.Helper()
		for _, command := range []string{connect, viaManager, byServiceName} {
			s.Until("m1", command, "hello")
		}
	}
	wantWithdrawn() // it has never passed
	task := s.Must("m1", allTasks)
	s.Must("w1", "touch /tmp/srv/healthy")
	wantAvailable()
	s.Must("w1", "rm /tmp/srv/healthy")
	wantWithdrawn()
	s.Must("w1", "touch /tmp/srv/healthy")
	wantAvailable()

	// Without a manager, the node of the task follows the check, also after a restart of its daemon.
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(s.Hosts["m1"].KillDaemon(s.Ctx))
	s.Must("w1", "rm /tmp/srv/healthy")
	s.Until("m1", connect, refused)
	s.Must("w1", "touch /tmp/srv/healthy")
	s.Until("m1", connect, "hello")
	s.Must("w1", "rm /tmp/srv/healthy")
	s.Until("m1", connect, refused)
	must(s.Hosts["w1"].KillDaemon(s.Ctx))
	must(s.Hosts["w1"].StartDaemon(s.Ctx))
	s.Until("m1", connect, refused)

	must(s.Hosts["m1"].StartDaemon(s.Ctx))
	wantWithdrawn()
	if got := s.Must("m1", allTasks); got != task {
		t.Errorf("tasks %q, want still only %q", got, task)
	}
}
