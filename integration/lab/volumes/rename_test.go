//go:build lab

package volumes

import (
	"strings"
	"testing"

	"github.com/skep-project/skep/integration/internal/fixture"
)

func TestATaskKeepsItsNodeAndItsVolumeAfterARenameOfTheHost(t *testing.T) {
	s := fixture.NewHosts(t, "m1")
	s.Must("m1", "hostname first && ctl swarm init --advertise-addr eth0") // the daemon has started under another name
	s.Must("m1", `ctl service create -q --name db --update-monitor 500ms --stop-grace-period 1s --constraint node.hostname==first `+
		`--mount 'source=d-{{.Node.Hostname}},target=/data' alpine sh -c 'echo start >>/data/starts; exec sleep 1d'`)
	s.Must("m1", "hostname second")
	if err := s.Hosts["m1"].StopDaemon(s.Ctx); err != nil {
		t.Fatal(err)
	}
	if err := s.Hosts["m1"].StartDaemon(s.Ctx); err != nil {
		t.Fatal(err)
	}
	s.Until("m1", "ctl explain; true", "renamed from first to second; the node keeps the previous name for db")
	s.Must("m1", "ctl service update -q --force db")
	if got := s.Must("m1", "ctl exec db.1 cat /data/starts"); strings.Count(got, "start") != 2 {
		t.Errorf("the volume has %q, want the first start and that of the update", got)
	}
	s.Must("m1", "ctl service rm db")
	s.Until("m1", "ctl node ls --format '{{.Hostname}}'", "second")
}
