package view

import (
	"fmt"
	"strings"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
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
	for _, k := range s.Stacks {
		if k.Name != "" && contains(k.Name, query) {
			hits = append(hits, hit{link{Text: k.Name, Path: stackPath(k.Name)}, "Stack"})
		}
	}
	for _, v := range s.Services {
		if image := v.GetTemplate().GetContainer().GetImage(); contains(v.Name, query) || contains(image, query) {
			hits = append(hits, hit{link{Text: v.Name, Path: servicePath(v.Name)}, "Service, " + formatter.Image(image, false)})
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
	for _, v := range s.Services {
		for _, t := range v.Slots {
			if contains(t.Name(), query) || strings.HasPrefix(formatter.ID(t.Task.GetTask().GetId()), query) {
				hits = append(hits, hit{link{Text: t.Name(), Path: servicePath(v.Name)}, "Task, " + cut(summary.Slot(t), maxNote)})
			}
		}
	}
	return hits
}
