package server

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/cli/ui/uitest"
	"github.com/skep-project/skep/internal/rpc"
)

func TestAnOutageIncludesTheTimeWithoutALeader(t *testing.T) {
	serve(t, uitest.Leaderless, func(s *site) {
		s.wantOnPage("/events", "The swarm had no leader for 7 min", "w02 was back after up to 7m39s.", "2 tasks ran elsewhere after up to 432.0 s")
		s.wantOnPage("/", "runs after up to 432.0 s", "Time since the swarm lost its leader")
	})
}

func TestAnOutageIsALowerBoundIfTheNewLeaderHasJustStarted(t *testing.T) {
	for attribute, want := range map[string]string{"term": "runs after at least 12.0 s", "leader.old": "runs after 12.0 s"} {
		serve(t, func() *uitest.Swarm {
			s := uitest.Leaderless()
			for _, m := range s.Events {
				if e := m.GetEvents()[0]; e.GetAction() == "leader" {
					e.Attributes = map[string]string{attribute: "1"}
				}
			}
			return s
		}, func(s *site) { s.wantOnPage("/", want) })
	}
}

func TestWhatToDoStaysWhenTheLastManagerStopsAnsweringReads(t *testing.T) {
	steps := []string{"What to do", "Start m1 or m3 again", "Continue with m2 alone."}
	serve(t, uitest.NoLeader, func(s *site) {
		s.wantOnPage("/", steps...)
		s.swarm.Edit(func(s *uitest.Swarm) { s.Managers[1].Err = rpc.RefuseOutOfContact(6*time.Minute, 5*time.Minute) })
		time.Sleep(10 * time.Second)
		s.wantOnPage("/", append(steps, "No manager with a quorum answers.")...)
		s.swarm.Edit(func(s *uitest.Swarm) { s.Managers[1].Err = rpc.RefuseRemoved() })
		time.Sleep(10 * time.Second)
		if strings.Contains(s.get("/"), "force-new-cluster") {
			t.Error("the page advises to continue with a manager that was removed")
		}
	})
	serve(t, uitest.OutOfContact, func(s *site) { s.wantOnPage("/", steps...) })
}
