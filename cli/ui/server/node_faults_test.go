package server

import (
	"html"
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/ui/summary"
	"github.com/skep-project/skep/cli/ui/uitest"
	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/nodefault/nodefaulttest"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestThePagesShowEachFaultOfANode(t *testing.T) {
	presence := map[nodefault.Code]string{
		nodefault.Down: "down for", nodefault.NoContact: "no answer", nodefault.ManagerUnreachable: "no answer", nodefault.NeverConnected: "joining",
	}
	for _, row := range nodefault.Rows() {
		n, f := nodefaulttest.Example(t, row, uitest.Now)
		serve(t, small(func(s *uitest.Swarm) {
			for _, other := range s.Nodes {
				other.Node.Description.FeatureLevel = nodefaulttest.FeatureLevel
			}
			s.Nodes, s.FeatureLevel = append(s.Nodes, n), nodefaulttest.FeatureLevel
		}), func(s *site) {
			list, page := html.UnescapeString(s.get("/nodes")), html.UnescapeString(s.get("/nodes/"+nodefaulttest.Name))
			if row.Contact {
				if !strings.Contains(list, presence[row.Code]) || presence[row.Code] == "" {
					t.Errorf("%s: the list of nodes lacks %q", row.Code, presence[row.Code])
				}
			} else if !strings.Contains(list, row.Name) || strings.Contains(list, "None has a fault") || !strings.Contains(page, f.Text) || !strings.Contains(page, f.Command) {
				t.Errorf("%s: want %q in the list, and %q and %q on the page of the node; got\n%s\n%s", row.Code, row.Name, f.Text, f.Command, list, page)
			}
			if strings.Contains(page, "It works.") || strings.Contains(page, "are in order") {
				t.Errorf("%s: the page of the node says that it works", row.Code)
			}
			if l := summary.Swarm(s.state()); row.Severity == nodefault.Critical && l.Level == summary.Fine {
				t.Errorf("%s: got the level Fine with %q", row.Code, l.First)
			}
		})
	}
}

func TestANodeWithAFindingDoesNotWork(t *testing.T) {
	const cause = "w01: its container network has a fault: no route"
	serve(t, small(func(s *uitest.Swarm) { s.Findings["w01"] = []*controlv1.Finding{{Cause: cause}} }), func(s *site) {
		if page := s.get("/nodes/w01"); !strings.Contains(page, cause) || strings.Contains(page, "It works.") || strings.Contains(page, "are in order") {
			t.Errorf("got %s, want the finding and no claim that the node works", page)
		}
	})
}

func TestAJobCountsAsTasksOnlyDuringARun(t *testing.T) {
	for state, want := range map[modelv1.JobRunState]string{
		modelv1.JobRunState_JOB_RUN_STATE_COMPLETED: "2 of 2 running", modelv1.JobRunState_JOB_RUN_STATE_RUNNING: "2 of 3 running",
	} {
		serve(t, small(func(s *uitest.Swarm) {
			job := s.AddService("backup", "1", 0)
			job.Desired, job.Service.Spec.Mode = 1, &modelv1.ServiceSpec_GlobalJob{GlobalJob: &modelv1.GlobalJob{}}
			job.Service.Job = &modelv1.JobStatus{Runs: []*modelv1.JobRun{{Number: 1, State: state}}}
		}), func(s *site) {
			if page := s.get("/"); !strings.Contains(page, want) {
				t.Errorf("%v: got %s, want %q", state, page, want)
			}
		})
	}
}
