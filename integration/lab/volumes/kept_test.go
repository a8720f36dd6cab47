//go:build lab

package volumes

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/integration/internal/fixture"
)

// TestAPinnedTaskOutlastsItsSilentDaemon kills the daemon beside a database. Clients must still reach the same container by its
// host name, until the pin ends. Tasks that no other node can take must continue too.
func TestAPinnedTaskOutlastsItsSilentDaemon(t *testing.T) {
	const (
		task  = `ctl service ps db --filter desired-state=running --format '{{.ID}} {{.Node}} {{.CurrentState}}'`
		fetch = `ctl exec client.1 timeout 2 wget -Y off -qO- http://db1:8080/starts`
	)
	s := fixture.NewSwarm(t, "m1", "w1")
	s.Must("w1", "ctl swarm join --token "+strings.TrimSpace(s.Must("m1", "ctl swarm join-token -q worker"))+" m1:2377")
	s.Must("m1", `ctl network create shop && ctl volume create --node w1 --opt pin=true db`)
	const create = `ctl service create -q --network shop --update-monitor 500ms --stop-grace-period 1s `
	s.Must("m1", create+`--name db --hostname 'db{{.Task.Slot}}' --mount source=db,target=/data,volume-opt=pin=true `+
		`alpine sh -c 'echo start >>/data/starts; exec httpd -f -p 0.0.0.0:8080 -h /data'`)
	s.Must("m1", create+`--name client --constraint node.role==manager alpine sleep 1d`)
	s.Must("m1", create+`--name bound --constraint node.hostname==w1 alpine sleep 1d`)
	s.Must("m1", create+`--name each --mode global alpine sleep 1d`)
	const others = `ctl service ps bound each --filter desired-state=running --format '{{.ID}} {{.CurrentState}}' | cut -d ' ' -f 1,2 | sort`
	before := s.Must("m1", others)
	s.Until("m1", fetch, "start\n")
	first, _, _ := strings.Cut(s.Must("m1", task), " ")
	wantOneStart := func(when string) {
		t.Helper()
		if got := s.Must("m1", fetch); got != "start\n" {
			t.Errorf("%s, db1 answers %q, want one start", when, got)
		}
	}
	silence := func() {
		t.Helper()
		if err := s.Hosts["w1"].KillDaemon(s.Ctx); err != nil {
			t.Fatal(err)
		}
		s.Until("m1", `ctl service ps db --no-trunc`, "volume db is on w1, which is down")
	}

	silence()
	s.Must("m1", task, first+" w1 Unknown")
	s.Must("m1", `ctl service ls --filter name=db --format '{{.Replicas}}'`, "0/1")
	wantOneStart("while the node is down")
	if err := s.Hosts["w1"].StartDaemon(s.Ctx); err != nil {
		t.Fatal(err)
	}
	s.Until("m1", task, first+" w1 Running")
	wantOneStart("after the return of the node")
	s.Until("m1", others, before)

	s.Must("w1", `echo former >>/var/lib/skep/volumes/db/_data/starts`)
	silence()
	s.Must("m1", `ctl volume unpin db`)
	s.Until("m1", task, " m1 Running")
	s.Until("m1", fetch+` | wc -l`, "1\n")
}
