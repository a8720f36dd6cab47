//go:build lab

package volumes

import (
	"errors"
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

// TestAPinnedVolumeWaitsForItsNode kills the host with the data of a service. The service must not start on
// the other worker, and must find its data when the host is back, also as a new node.
func TestAPinnedVolumeWaitsForItsNode(t *testing.T) {
	s := fixture.NewSwarm(t, "m1", "w1", "w2")
	token := strings.TrimSpace(s.Must("m1", "ctl swarm join-token -q worker"))
	for _, name := range []string{"w1", "w2"} {
		s.Must(name, "ctl swarm join --token "+token+" m1:2377")
	}
	s.Must("m1", `ctl service create -q --name db --constraint node.role==worker --update-monitor 1s --stop-grace-period 1s --mount source=db,target=/data `+
		`alpine sh -c 'echo row >>/data/table; sync; exec sleep 1d'`)
	node := strings.TrimSpace(s.Must("m1", `ctl service ps db --format '{{.Node}}'`))
	other := map[string]string{"w1": "w2", "w2": "w1"}[node]
	s.Must("m1", `ctl volume ls --format '{{.Name}} {{.Node}} {{.Pinned}} {{.Services}}'`, "db "+node+" yes db")
	s.MustExit("m1", `ctl volume rm db`, 1, "volume db is in use by service db")

	if err := s.Hosts[node].Kill(); err != nil {
		t.Fatal(err)
	}
	s.Until("m1", `ctl service ps db --no-trunc --filter desired-state=running`, "volume db is on "+node+", which is down for ")
	s.Must("m1", `ctl explain db`, "db.1: volume db is on "+node+", which is down for ", "next: ctl explain "+node+"\n")
	s.MustExit("m1", `ctl node rm --force `+node, 1, "node "+node+" has the data of volume db", "ctl volume unpin db")
	s.Must("m1", `ctl volume ls --format '{{.Name}} {{.Node}}'`, "db "+node)
	s.Must("m1", `ctl service update -d --force db`) // a new task, too, must not start elsewhere

	if err := errors.Join(s.Hosts[node].Boot(s.Ctx), s.Hosts[node].StartDaemon(s.Ctx)); err != nil {
		t.Fatal(err)
	}
	s.Until("m1", `ctl service ps db --filter desired-state=running --format '{{.Node}} {{.CurrentState}}'`, node+" Running")
	if got := s.Must(node, `cat /var/lib/skep/volumes/db/_data/table`); got != "row\nrow\n" {
		t.Errorf("after the host is back, the volume has %q, want a row of each task", got)
	}
	s.Must(other, `test ! -e /var/lib/skep/volumes/db`)

	joinAgain(s, node, token)
	moveVolume(s, node, other)
	s.Must("m1", `ctl service rm db`)
	s.Until("m1", `ctl service ls -q`, "")
	s.Must("m1", `ctl volume rm db`, "db")
	s.Must(other, `test ! -e /var/lib/skep/volumes/db`)
	manageVolumes(s)
}

// joinAgain lets the host with the data leave the swarm, and join it as a new node. The service must find
// its data there.
func joinAgain(s *fixture.Stage, node, token string) {
	s.Helper()
	s.Must(node, "ctl swarm leave")
	s.Until("m1", `ctl service ps db --no-trunc --filter desired-state=running`, "volume db is on "+node+", which is down")
	s.Must("m1", `ctl explain db.1`, "db.1: volume db is on "+node+", which is down", "next: ctl explain "+node)
	s.Must(node, "ctl swarm join --token "+token+" m1:2377")
	s.Until("m1", `ctl service ps db --filter desired-state=running --format '{{.Node}} {{.CurrentState}}'`, node+" Running")
	if got := s.Must(node, `cat /var/lib/skep/volumes/db/_data/table`); got != "row\nrow\nrow\n" {
		s.Errorf("after the host has joined again, the volume has %q, want a row of each task", got)
	}
	s.Must("m1", `ctl node rm $(ctl node ls --format '{{.ID}} {{.Status}}' | awk '$2 == "Down" {print $1}')`) // it has no volumes now
}

// moveVolume moves the volume of the database.
func moveVolume(s *fixture.Stage, from, to string) {
	s.Helper()
	const sum = `sha256sum </var/lib/skep/volumes/db/_data/blob`
	s.MustExit("m1", `ctl volume move --to `+to+` db`, 1, "volume db is in use by task", "ctl service scale db=0")
	s.Must("m1", `ctl service scale db=0`)
	want := s.Must(from, `head -c 50M /dev/urandom >/var/lib/skep/volumes/db/_data/blob; `+sum)
	s.Must("m1", `ctl volume move --to `+to+` db`, "db")
	s.Must("m1", `ctl volume ls --format '{{.Name}} {{.Node}} {{.Pinned}}'`, "db "+to+" yes")
	s.Must(from, `test ! -e /var/lib/skep/volumes/db`)
	s.Must(to, sum, want)
	s.Must("m1", `ctl service scale db=1`)
	s.Until("m1", `ctl service ps db --filter desired-state=running --format '{{.Node}} {{.CurrentState}}'`, to+" Running")
	s.Must(to, `wc -l </var/lib/skep/volumes/db/_data/table`, "4")
}

// manageVolumes uses volumes that a user has created: one with options, a pinned one and an unused one.
func manageVolumes(s *fixture.Stage) {
	s.Helper()
	const list = `ctl volume ls --format '{{.Name}} {{.Node}} [{{.Pinned}}]'`
	s.Must("m1", `ctl volume create --node w1 --label tier=web -o type=tmpfs -o device=tmpfs -o o=size=2m scratch`, "scratch\n")
	s.Must("m1", `ctl volume inspect scratch --format '{{.Node}} {{.Labels}} {{.Options}} {{.Mountpoint}}'`,
		"w1 map[tier:web] map[device:tmpfs o:size=2m type:tmpfs] /var/lib/skep/volumes/scratch/_data\n")
	s.Must("m1", `ctl service create -q --name web --constraint node.hostname==w1 --update-monitor 500ms --stop-grace-period 1s --mount source=scratch,target=/scratch alpine sleep 1d`)
	s.Must("m1", `ctl exec web.1 grep ' /scratch ' /proc/mounts`, "tmpfs", "size=2048k")

	s.Must("m1", `ctl volume create --node w2 -o pin=true ledger && ctl volume create --node w2 unused`)
	s.Must("w2", `echo row >/var/lib/skep/volumes/ledger/_data/table; head -c 1M /dev/zero >/var/lib/skep/volumes/unused/_data/file`)
	s.Must("m1", list, "ledger w2 [yes]\nscratch w1 []\nunused w2 []\n")
	s.Must("m1", `ctl volume unpin ledger`, "its data stays on node w2")
	s.MustExit("m1", `ctl volume prune --all`, 1, "This deletes 1 volume with 1", "not confirmed, nothing was deleted")
	s.Must("m1", `ctl volume prune --all --force`, "w2/unused\n", "Total reclaimed space: 1")
	s.Must("w2", `test ! -e /var/lib/skep/volumes/unused`)
	s.Must("m1", list, "ledger w2 []\nscratch w1 []\n") // one was pinned, and a service uses the other one
	s.Must("m1", `ctl volume create --node w2 -o pin=true ledger`)
	s.Must("m1", list, "ledger w2 [yes]\n")
	s.Must("w2", `cat /var/lib/skep/volumes/ledger/_data/table`, "row\n")

	s.Must("m1", `ctl service rm web`)
	s.Until("m1", `ctl service ls -q`, "")
	s.Must("m1", `ctl volume rm ledger scratch`)
	if left := s.Must("m1", list); left != "" {
		s.Errorf("volumes %q are left", left)
	}
}
