//go:build lab

package logs

import (
	"errors"

	"github.com/skep-project/skep/integration/internal/fixture"
	"github.com/skep-project/skep/internal/testenv"
)

// severalNodes reads the output of a task on each node through both managers, while the worker loses power.
func severalNodes(s *fixture.Stage) {
	s.Helper()
	s.Must("m1", `ctl service create -q --name each --mode global --update-monitor 500ms --stop-grace-period 1s alpine sh -c 'while sleep 0.1; do echo works; done'`)
	s.Must("m2", `nohup ctl service logs -f each >/tmp/each 2>/tmp/away </dev/null &`)
	for name := range s.Hosts {
		s.Until("m2", `grep -m 1 '@`+name+` ' /tmp/each`, "works")
	}
	// The nodes take turns at least ten times.
	s.Until("m1", `ctl service logs -t each >/tmp/merged; awk -F '[@ ]' '{print $3}' /tmp/merged | uniq | wc -l | grep ..`, "\n")
	s.Must("m1", `LC_ALL=C sort -c /tmp/merged`)

	if err := s.Hosts["w1"].Kill(); err != nil {
		s.Fatal(err)
	}
	s.MustExit("m1", `ctl service logs -n 1 each`, 4, "@m1 ", "@m2 ", "the output of tasks on node w1 is missing: node w1 ")
	s.Must("m2", `grep -c '@m1 ' /tmp/each >/tmp/before`)
	s.Until("m2", `test $(grep -c '@m1 ' /tmp/each) -gt $(($(cat /tmp/before) + 5)) && echo more`, "more")
	if !testenv.IsLong() {
		return
	}
	if err := errors.Join(s.Hosts["w1"].Boot(s.Ctx), s.Hosts["w1"].StartDaemon(s.Ctx)); err != nil {
		s.Fatal(err)
	}
	const tasks = ` | grep -o '^each[^@]*@w1 ' | sort -u | wc -l`
	s.Until("m2", `cat /tmp/away`, "node w1 answers again")
	s.Until("m2", `cat /tmp/each`+tasks, "2")
	s.Must("m1", `ctl service logs each`+tasks, "2") // also the output from before the power failure
}
