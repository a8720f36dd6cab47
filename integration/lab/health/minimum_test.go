//go:build lab

package health

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/integration/internal/fixture"
)

func TestAServiceAtItsMinimumRefusesADrainAndDelaysAnUpdate(t *testing.T) {
	s := fixture.NewHosts(t, "m1", "w1")
	s.Must("m1", "ctl swarm init")
	s.Must("w1", "ctl swarm join --token "+strings.TrimSpace(s.Must("m1", "ctl swarm join-token -q worker"))+" m1:2377")
	for _, host := range []string{"m1", "w1"} {
		s.Must(host, "mkdir /tmp/srv && touch /tmp/srv/healthy")
	}
	s.Must("m1", `ctl service create -q --no-resolve-image --name db --replicas 2 --min-available 1 --replicas-max-per-node 1 --update-monitor 1s --stop-grace-period 1s `+
		`--mount 'type=volume,source=db-{{.Task.Slot}},target=/data,volume-opt=pin=true' --mount type=bind,source=/tmp/srv,target=/srv `+
		`--update-failure-action continue --health-cmd 'cat /srv/healthy' --health-interval 500ms --health-start-period 1s --health-action withdraw alpine sleep 1d`)
	const (
		count = "ctl service ls -f name=db"
		block = "--min-available 1 does not allow another stop: 1 of 2 tasks are available"
	)

	s.Must("m1", "rm /tmp/srv/healthy")
	s.Until("m1", count, "1/2")
	s.Must("m1", "ctl node update --availability drain w1 2>&1; echo exit $?", "service db would have 0 of 2 tasks available, and has --min-available 1", "exit 1")
	s.Must("m1", "ctl service update -d --env-add VERSION=2 db")
	s.Until("m1", "ctl service inspect --pretty db", block)
	s.Must("m1", "ctl service update --timeout 3s db 2>&1; echo exit $?", "waiting: "+block, "exit 1")
	s.Must("m1", "ctl explain db; true", "db: its update waits, because "+block)
	s.Must("m1", count, "1/2")

	s.Must("m1", "touch /tmp/srv/healthy")
	s.Until("m1", "ctl service inspect --pretty db", "update completed")
	s.Until("m1", count, "2/2")
	s.Must("m1", "ctl node update --availability drain w1")
	s.Must("m1", "ctl node update --availability drain m1 2>&1; echo exit $?", "the tasks cannot leave node m1", "exit 1")
	s.Must("m1", "ctl node update --availability drain --force m1 2>&1", "warning: service db would have 0 of 2 tasks available")
	s.Must("m1", count, "0/2")
}
