package state

import (
	"context"
	"sync"
	"time"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// For the calls in this file the manager asks nodes, so one host without power delays them by seconds. After an error
// they return what they have: the swarm is shown without it.

const (
	// maxExplained limits the services that have findings or the progress of pulls.
	maxExplained = 5
	// explainTime limits a call of Explain, and a list with pulls.
	explainTime = 5 * time.Second
)

// readFindings returns the findings of the first services with trouble, by their ids.
func readFindings(ctx context.Context, api controlv1.ControlClient, s *Swarm) map[string][]*controlv1.Finding {
	ctx, stop := context.WithTimeout(ctx, explainTime)
	defer stop()
	services := s.Troubled()
	answers := make([]*controlv1.ExplainResponse, min(len(services), maxExplained))
	var asking sync.WaitGroup
	for i := range answers {
		asking.Go(func() { answers[i], _ = api.Explain(ctx, &controlv1.ExplainRequest{Ref: services[i].ID()}) })
	}
	asking.Wait()
	findings := map[string][]*controlv1.Finding{}
	for i, a := range answers {
		findings[string(services[i].GetService().GetId())] = a.GetFindings()
	}
	return findings
}

// readPulls returns the progress of image pulls, by task id.
func readPulls(ctx context.Context, api controlv1.ControlClient, s *Swarm) map[string]*modelv1.PullProgress {
	filter := &controlv1.Filter{}
	for _, svc := range s.Services {
		pulling := Where(svc.Slots, func(s *Slot) bool { return s.State() == taskstate.Preparing && s.Phase != Lost })
		if len(pulling) == 0 || len(filter.Services) == maxExplained {
			continue
		}
		filter.Services = append(filter.Services, svc.ID())
		for _, s := range pulling[:min(len(pulling), maxChanged)] {
			filter.Ids = append(filter.Ids, formatter.ID(s.Task.GetTask().GetId()))
		}
	}
	if len(filter.Services) == 0 {
		return nil
	}
	ctx, stop := context.WithTimeout(ctx, explainTime)
	defer stop()
	tasks, _ := listTasks(ctx, api, filter, true)
	pulls := map[string]*modelv1.PullProgress{}
	for _, t := range tasks {
		pulls[string(t.GetTask().GetId())] = t.GetPull()
	}
	return pulls
}
