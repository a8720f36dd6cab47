package state

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/floatingspec"
	"github.com/skep-project/skep/internal/phrase/floatingport"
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

// RefusedPorts has the findings about the ports with mode=host at which a floating address refuses its clients.
type RefusedPorts struct {
	Address  string
	Findings []*controlv1.Finding
}

// readFindings returns the findings of the first services with trouble, by their ids, and those of addressesToExplain, by the address.
func readFindings(ctx context.Context, api controlv1.ControlClient, s *Swarm) map[string][]*controlv1.Finding {
	ctx, stop := context.WithTimeout(ctx, explainTime)
	defer stop()
	refs := map[string]string{} // by the key of the result
	services := s.Troubled()
	for _, svc := range services[:min(len(services), maxExplained)] {
		refs[string(svc.GetService().GetId())] = svc.ID()
	}
	for _, address := range addressesToExplain(s) {
		refs[address] = address
	}
	keys := slices.Collect(maps.Keys(refs))
	answers := make([]*controlv1.ExplainResponse, len(keys))
	var asking sync.WaitGroup
	for i, key := range keys {
		asking.Go(func() { answers[i], _ = api.Explain(ctx, &controlv1.ExplainRequest{Ref: refs[key]}) })
	}
	asking.Wait()
	findings := map[string][]*controlv1.Finding{}
	for i, a := range answers {
		findings[keys[i]] = a.GetFindings()
	}
	return findings
}

// addressesToExplain returns the floating addresses that can refuse a host port although all tasks run. Only the managers know
// whether they do. Teams do not see the holders.
func addressesToExplain(s *Swarm) (addresses []string) {
	hasHostPorts := func(svc *Service) bool { return len(svc.GetTemplate().GetHostPorts()) > 0 }
	if s.InTeams || !slices.ContainsFunc(s.Services, hasHostPorts) {
		return nil
	}
	for _, a := range s.FloatingAddresses {
		if floatingspec.IsAnnounced(a) {
			addresses = append(addresses, a.GetAddress())
		}
	}
	return addresses
}

func (s *Swarm) addRefusedPorts(f *facts) {
	for _, address := range addressesToExplain(s) {
		refusals := Where(f.findings[address], func(found *controlv1.Finding) bool { return floatingport.IsRefused(found.GetCause()) })
		if len(refusals) > 0 {
			s.RefusedPorts = append(s.RefusedPorts, RefusedPorts{address, refusals})
		}
	}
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
