package server

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skep-project/skep/cli/ui/uitest"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestEachPortIsShownOrCounted(t *testing.T) {
	serve(t, uitest.Crowded, func(s *site) {
		s.wantOnPage("/", " +2</td>")
		s.wantOnPage("/network", "<b>80</b>", "<b>443</b>", "<b>8443</b>", "<b>9000</b>", "<b>5353/udp</b>", " and 2 more.")
	})
}

func TestASearchSaysHowManyMatchesItShowsAndKeepsALateOne(t *testing.T) {
	serve(t, uitest.Crowded, func(s *site) {
		s.wantOnPage("/logs?q=GET", "All 1,200 matches", "Only the last 200 are shown.")
		s.wantOnPage("/logs?q=needle", "dump: 000", " … ", "<mark>needle</mark> at the end")
		if page := s.get("/logs?q=needle"); strings.Contains(page, "Only the last") {
			t.Error("a complete list says that it is shortened")
		}
	})
}

// overfull returns a swarm that exceeds the limit of each list.
func overfull() *uitest.Swarm {
	s := uitest.New(30, 20)
	for i := range 50 {
		name := fmt.Sprint("s", i, "_web")
		s.AddNetwork(name)
		s.AddService(name, "1", 1, name)
		s.Replace(name, 1, "m1", taskstate.Failed, uitest.Ago(time.Second))
		s.NodeFailures = append(s.NodeFailures, &modelv1.NodeFailure{Meta: &modelv1.Meta{}, Node: uitest.ID(name), LostAt: 1})
		s.Findings["s0_web"] = append(s.Findings["s0_web"], &controlv1.Finding{Cause: name})
		s.Secrets = append(s.Secrets, &modelv1.File{Id: uitest.ID(name), Spec: &modelv1.FileSpec{Name: name}})
		s.Users = append(s.Users, &controlv1.FileUser{File: uitest.ID(name), Name: "s0_web"})
		s.Event(uitest.Ago(time.Duration(i+1)*20*time.Minute), "service", "update", "s0_web", "")
	}
	template := s.Service("s0_web").GetTemplate()
	for i := range 110 {
		template.Container.Env = append(template.Container.Env, fmt.Sprint("V", i, "=1"))
		template.Configs = append(template.Configs, &modelv1.FileReference{Name: fmt.Sprint("c", i)})
	}
	for range 6 {
		s.Replace("s0_web", 1, "m1", taskstate.Failed, uitest.Ago(0))
	}
	for _, n := range s.Nodes[30:] {
		n.Node.Spec.Availability = modelv1.Availability_AVAILABILITY_DRAIN
	}
	s.AddService("wide", "1", 50)
	return s
}

func TestAShortenedListCountsWhatItLeavesOut(t *testing.T) {
	serve(t, overfull, func(s *site) {
		s.wantOnPage("/", "26 more services need a look", "20 nodes need a look, and the first 12 are listed.", "45 more rows are not shown.")
		s.wantOnPage("/services/s0_web", "86 more rows are not shown.", "and 10 more\n", "<li>and 44 more</li>", "3 more tasks are not shown.")
		s.wantOnPage("/services/wide", "of 24 of 50 tasks")
		s.wantOnPage("/stacks/s0", "<b>and 10 more</b>")
		s.wantOnPage("/nodes/m1", "more events are not shown.", "6 more links are not shown.")
		s.wantOnPage("/network", "<b>and 50 more</b>")
		s.wantOnPage("/events", "26 more failures are not shown.", "Earlier events are not shown")
		s.wantOnPage("/logs", "disabled>and 51 more</option>")
	})
	serve(t, func() *uitest.Swarm {
		s := uitest.New(7, 0)
		for _, m := range s.Managers {
			m.Off = true
		}
		return s
	}, func(s *site) {
		s.wantOnPage("/", "4 more managers do not answer.", "<span>4 more managers</span>")
	})
}
