package server

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/cli/ui/uitest"
	"github.com/skep-project/skep/internal/rpc"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAnOutageIncludesTheTimeWithoutALeader(t *testing.T) {
	serve(t, uitest.Leaderless, func(s *site) {
		s.wantOnPage("/events", "The swarm had no leader for 7 min", "w02 was back after up to 8 min.", "2 tasks ran elsewhere after up to 432.0 s")
		s.wantOnPage("/", "runs after up to 432.0 s", "Time since the swarm lost its leader", "down for up to 8 min")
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

func TestAnOpenPageMeasuresTheOutageThatANewLeaderHasNotSeen(t *testing.T) {
	serve(t, uitest.Healthy, func(s *site) {
		s.swarm.Edit(func(s *uitest.Swarm) {
			s.Managers[0].Off, s.Managers[1].Off, s.Managers[2].Silence = true, true, 2*time.Second
		})
		time.Sleep(10 * time.Second)
		s.swarm.Edit(func(s *uitest.Swarm) {
			const elected = -7 * time.Minute
			s.Managers[0].Off, s.Managers[2].Silence, s.Elapsed = false, 0, 20*time.Second-elected
			s.Event(uitest.Ago(elected), "node", "leader", "m1", "")
			s.NodeFailures = []*modelv1.NodeFailure{{
				Meta: &modelv1.Meta{CreatedAt: uitest.Ago(elected - 9*time.Second)}, Node: uitest.ID("m2"), Name: "m2",
				LostAt: uitest.Ago(elected + time.Second), BackAt: uitest.Ago(elected - 20*time.Second),
			}, {
				Meta: &modelv1.Meta{CreatedAt: uitest.Ago(elected)}, Node: uitest.ID("m1"), Name: "m1", LostAt: uitest.Ago(elected), BackAt: uitest.Ago(elected),
			}}
		})
		time.Sleep(15 * time.Second)
		s.wantOnPage("/events", "The swarm had no leader for 7 min", "m2 was back after up to 8 min.")
		if strings.Contains(s.get("/events"), "Back at that time") {
			t.Error("m1 is said to be back at the beginning of the outage")
		}
	})
}
