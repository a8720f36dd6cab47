//go:build lab

package services

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/integration/internal/fixture"
)

// TestAHandoverThatFailsIsNotSilent has one replica, whose bind source only m1 has.
func TestAHandoverThatFailsIsNotSilent(t *testing.T) {
	s := fixture.NewHosts(t, "m1", "w1")
	s.Must("m1", "ctl swarm init --lease 2m && mkdir /tmp/site")
	s.Must("m1", "ctl service create -q --name web --init --update-monitor 1s --rollback-monitor 1s --mount type=bind,source=/tmp/site,target=/site alpine sleep 1d")
	task := strings.TrimSpace(s.Must("m1", "ctl service ps -q web"))
	s.MustExit("m1", "ctl service update -q --args /srv2 web", 1, `program "/srv2": no such file in the image`)
	s.Must("m1", "ctl service rollback -q web")
	s.Must("m1", "ctl service ps -q --filter desired-state=running web", task)

	s.Must("w1", "ctl swarm join --token "+strings.TrimSpace(s.Must("m1", "ctl swarm join-token -q worker"))+" m1:2377")
	s.Must("m1", "ctl service create -q --name each --mode global --init --update-monitor 1s alpine sleep 1d")
	s.Until("m1", "ctl service ls --filter name=each --format '{{.Replicas}}'", "2/2") // w1 has the image
	s.Must("m1", "ctl node update --availability drain --deadline 8s m1",
		"the successor of web.1 has failed on node w1: ", "before a successor took over: web.1", "; see: ctl explain web")
	s.Must("m1", "ctl service ps -q web", task)
}
