//go:build lab

package upgrade

import (
	"context"
	"fmt"
	"maps"

	"github.com/skep-project/skep/integration/internal/cluster"
)

// beginUpdate leaves the service "rolling" in the middle of an update: one of its two tasks is replaced, and the other one
// waits for the delay. It returns the new task and the old one.
func (s *swarm) beginUpdate() (updated, outdated string) {
	s.Helper()
	s.must(s.Create(s.Context(), "rolling", "--replicas 2 --update-delay 1h --update-monitor 1s"))
	first := s.containersOf("rolling")
	s.mustRun(s.Members[0], "ctl service update --detach --force rolling")
	s.must(cluster.Until(s.Context(), waitLimit, func(context.Context) error {
		now := s.containersOf("rolling")
		updated, outdated = "", ""
		for task := range now {
			if _, old := first[task]; old {
				outdated = task
			} else {
				updated = task
			}
		}
		if len(now) != 2 || updated == "" || outdated == "" {
			return fmt.Errorf("containers %v run, want a new one and one of %v", now, first)
		}
		return nil
	}))
	return updated, outdated
}

// finishUpdate ends the delay of that update, which must then replace only the old task.
func (s *swarm) finishUpdate(updated, outdated string) {
	s.Helper()
	s.mustRun(s.Members[0], "ctl service update --update-delay 0s rolling")
	now := s.containersOf("rolling")
	_, kept := now[updated]
	if _, left := now[outdated]; left || !kept || len(now) != 2 {
		s.Errorf("containers %v run after the update, want %s and a successor of %s", now, updated, outdated)
	}
}

// checkReleasedDrain drains a host with the released ctl.
func (s *swarm) checkReleasedDrain(host string) {
	s.Helper()
	manager := s.Members[0]
	s.mustRun(manager, "/run/skep-lab/bin/released/ctl node update --availability drain "+host)
	nodes, err := manager.Nodes(s.Context())
	s.must(err)
	if n := nodes[host].GetNode(); n.GetLeaveBy() == 0 {
		s.Errorf("node %v, want one with a deadline", n)
	}
	s.must(cluster.Until(s.Context(), waitLimit, func(context.Context) error {
		left := s.containers()
		if maps.DeleteFunc(left, func(_ string, p cluster.Process) bool { return p.Host != host }); len(left) > 0 {
			return fmt.Errorf("containers %v run on the drained host", left)
		}
		return nil
	}))
}
