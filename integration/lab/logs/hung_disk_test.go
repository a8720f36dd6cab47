//go:build lab

package logs

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-project/skep/integration/internal/fixture"
)

// flood prints about 1 MB each second, and keeps the number of its rounds in a file.
const flood = `i=0; while :; do i=$((i+1)); seq 20000; echo $i >/tmp/next; mv /tmp/next /tmp/round; sleep 0.1; done`

func TestAFrozenLogDiskBlocksNothingAndIsAFaultUntilItThaws(t *testing.T) {
	s := fixture.NewHostsWithoutPower(t, "m1")
	host := s.Hosts["m1"]
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(host.CreateLogDisk(128 << 20))
	t.Cleanup(func() { must(host.ReleaseLogDisk()) })
	s.Boot()
	s.Must("m1", "ctl swarm init --default-network host")
	const create = `ctl service create -q --update-monitor 500ms --stop-grace-period 1s --name `
	s.Must("m1", create+`flood alpine sh -c '`+flood+`'`)
	s.Must("m1", create+`old alpine sh -c 'echo old; exec sleep 1d'`)
	s.Until("m1", `ctl service logs --raw old`, "old\n")
	keepsPrinting := func() {
		t.Helper()
		round := strings.TrimSpace(s.Must("m1", `ctl exec flood cat /tmp/round`))
		s.Until("m1", fmt.Sprintf(`test $(ctl exec flood cat /tmp/round) -gt $((%s + 20)) && echo more`, round), "more") // more than its pipes hold
	}

	must(host.StallLogDisk())
	keepsPrinting()
	const fault = "the disk of its logs does not answer"
	s.Until("m1", `ctl explain m1; true`, fault)
	s.Must("m1", `ctl service logs old 2>&1; true`, "is missing", "the disk of the logs does not answer")
	s.Must("m1", `ctl service rm old`)
	s.Must("m1", create+`new alpine sh -c 'seq 300000; touch /tmp/printed; exec sleep 1d'`)
	s.Until("m1", `ctl exec new ls /tmp/printed`, "/tmp/printed\n")
	s.Until("m1", `ls /run/skep/logs`, ".remove")
	must(host.KillDaemon(s.Ctx))
	must(host.StartDaemon(s.Ctx))
	s.Until("m1", `ctl explain m1; true`, fault)
	s.Until("m1", `ctl exec flood echo reached`, "reached\n")
	keepsPrinting()

	must(host.ReleaseLogDisk())
	s.Until("m1", `cat /var/log/skep/flood.*.log* | grep skep:`, "lines are missing here")
	s.Until("m1", `ctl explain m1 | grep -q 'disk of its logs' || echo well`, "well")
	s.Until("m1", `ls /var/log/skep | grep -q ^old || echo removed`, "removed")
	s.Must("m1", `ctl service logs --tail 1 flood`, "flood.1.")
}
