package view

import (
	"fmt"
	"strings"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
	"github.com/skep-project/skep/internal/imageref"
)

type hit struct {
	link
	Kind string
}

// Find lists the stacks, services, nodes and tasks that the parameter "q" names. It also finds services by their images.
func Find(r Request) *Page {
	query := strings.TrimSpace(r.Query.Get("q"))
	hits := find(r.Swarm, query)
	h := head{First: fmt.Sprintf("%s for “%s”", summary.Count(len(hits), "result"), cut(query, maxNote))}
	if len(hits) > pageRows {
		h.Second = fmt.Sprintf("The first %d are shown.", pageRows)
	}
	return r.page("find", "", "Find", h, struct {
		Query string
		Hits  []hit
	}{query, atMost(hits, pageRows)})
}

func find(s *state.Swarm, query string) (hits []hit) {
	for _, stack := range s.Stacks {
		if stack.Name != "" && contains(stack.Name, query) {
			hits = append(hits, hit{link{Text: stack.Name, Path: stackPath(stack.Name)}, "Stack"})
		}
	}
	for _, svc := range s.Services {
		if image := svc.GetTemplate().GetContainer().GetImage(); contains(svc.Name, query) || contains(image, query) {
			hits = append(hits, hit{link{Text: svc.Name, Path: servicePath(svc.Name)}, "Service, " + imageref.Short(image, false)})
		}
	}
	for _, n := range s.Nodes {
		if address := n.GetNode().GetDescription().GetAddress(); contains(n.Name, query) || address == query {
			hits = append(hits, hit{nodeLink(n), "Node"})
		}
	}
	if len(hits) > 0 {
		return hits
	}
	for _, svc := range s.Services {
		for _, s := range svc.Slots {
			if contains(s.Name(), query) || strings.HasPrefix(formatter.ID(s.Task.GetTask().GetId()), query) {
				hits = append(hits, hit{link{Text: s.Name(), Path: servicePath(svc.Name)}, "Task, " + cut(summary.Slot(s), maxNote)})
			}
		}
	}
	return hits
}
