package server

import (
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/ui/uitest"
	"github.com/skep-project/skep/internal/featurelevel"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const failedDeployment = "Deployment 3 of stack shop by deploy failed at 14:12 UTC"

func TestTheListsShowDeploymentsThatRunOrHaveFailed(t *testing.T) {
	serve(t, uitest.Deploying, func(s *site) {
		for _, path := range []string{"/", "/services"} {
			s.wantOnPage(path, failedDeployment, ", deployment failed", `<a href="/stacks/blog">blog</a></b> Deployment 1 of stack blog by deploy has been running since 14:30 UTC.`)
		}
		s.wantOnPage("/stacks/shop/9", "the history of stack shop does not have deployment 9")
		s.wantOnPage("/stacks/shop/x", "There is no such deployment.")
		s.wantOnPage("/stacks/edge", "The stack has no history.")
	})
}

func TestTheTextsOfADeploymentStayText(t *testing.T) {
	const markup = "<img src=x>\u202e"
	serve(t, func() *uitest.Swarm {
		s := uitest.Deploying()
		d := s.Deployments[len(s.Deployments)-1]
		d.Message, d.Reason, d.User, d.Steps[0].Status.Message, d.Steps[0].Status.Changes[0].After = markup, markup, markup, markup, markup
		return s
	}, func(s *site) {
		for _, path := range []string{"/", "/services", "/stacks/shop", "/stacks/shop/3"} {
			if page := s.get(path); strings.Contains(page, "<img") || strings.Contains(page, "\u202e") || !strings.Contains(page, "&lt;img src=x&gt;") {
				t.Errorf("%s lacks the text, or has it as markup:\n%s", path, mainElement.FindString(page))
			}
		}
	})
}

func TestAnOpenPageOfAStackShowsANewDeploymentWithinSeconds(t *testing.T) {
	serve(t, uitest.Deploying, func(s *site) {
		tab := s.follow(s.get("/stacks/shop"))
		tab.read(time.Second)
		s.swarm.Edit(func(s *uitest.Swarm) {
			s.AddDeployment("shop", 0, modelv1.DeploymentState_DEPLOYMENT_STATE_RUNNING).Message = "second try"
		})
		s.wantTexts("the stream", tab.read(5*time.Second), "Deployment 4 of stack shop by deploy has been running", "second try")
	})
}

func TestThePagesWorkWithAManagerThatHasNoDeployments(t *testing.T) {
	serve(t, func() *uitest.Swarm {
		s := uitest.Healthy()
		s.DeploymentsErr = errdefs.ErrNotImplemented
		return s
	}, func(s *site) {
		s.wantOnPage("/", "Nothing is being changed.")
		s.wantOnPage("/stacks/shop", "orders-db", "does not have the history of deployments")
		s.wantOnPage("/stacks/shop/1", "does not have the history of deployments")
	})
}

func TestThePageDoesNotSayThatNothingChangesIfItCannotReadTheDeployments(t *testing.T) {
	serve(t, uitest.Healthy, func(s *site) {
		s.swarm.Edit(func(s *uitest.Swarm) { s.DeploymentsErr = errdefs.ErrInternal })
		time.Sleep(4 * time.Second)
		s.wantOnPage("/", "it is not known whether a stack is being deployed")
	})
}

func TestThePageAsksALeaderThatHasTheDeploymentsOnlyInItsMemory(t *testing.T) {
	serve(t, func() *uitest.Swarm {
		s := uitest.Deploying()
		s.FeatureLevel = featurelevel.Floor
		for _, m := range s.Managers {
			if !s.Node(m.Name).GetManager().GetLeader() {
				s.Managers = []*uitest.Manager{m}
			}
		}
		return s
	}, func(s *site) { s.wantOnPage("/", failedDeployment, "shop_web was not deployed.") })
}
