package view

import (
	"bytes"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
	"github.com/skep-project/skep/internal/clusterspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

type stackPage struct {
	Table    serviceTable
	History  historyTable
	Reach    reach
	Files    []item
	Timeline timeline
	Command  string
}

// An item is a volume, secret, config or network in a list beside the main part of a page.
type item struct {
	Name, Kind, Note, Users string
	Unused                  bool
}

// Stack is the page of a stack.
func Stack(r Request) *Page {
	s, stack := r.Swarm, r.Swarm.Stack(r.Ref)
	if d := s.Deployment(r.Ref); stack == nil && d != nil {
		stack = &state.Stack{Name: r.Ref, Deployment: d}
	}
	if stack == nil {
		return NotFound(r, "stack "+r.Ref)
	}
	body := stackPage{
		Table: pagedTable(r, stack.Services), History: newHistoryTable(r, stack), Reach: newReach(s, stack.Services),
		Files:    shortened(slices.Concat(clusterVolumes(stack, r.Details), volumes(stack, r.Details), filesOf(s, stack, r.Details)), maxSlots, moreItems),
		Timeline: stackTimeline(s, stack), Command: r.command("ctl stack services " + stack.Name),
	}
	for i := range body.Table.Groups {
		body.Table.Groups[i].Stack = link{}
	}
	return r.page("stack", "/", stack.Name, head{
		Path: []link{{Text: "Services", Path: "/"}}, First: stack.Name, Second: summary.StackWithDeployment(s, stack),
		Actions: []link{{Text: "Logs", Path: "/logs?" + url.Values{"in": {stack.Name}}.Encode()}},
	}, body)
}

// usersIn returns the short names of those services that belong to a stack.
func usersIn(stack *state.Stack, services []string) []string {
	return summary.Names(state.Where(stack.Services, func(s *state.Service) bool { return slices.Contains(services, s.Name) }), (*state.Service).ShortName)
}

func volumes(stack *state.Stack, d Details) (items []item) {
	for _, v := range d.Volumes {
		users, volume := usersIn(stack, v.GetServices()), v.GetVolume()
		if volume.GetAnonymous() || len(users) == 0 && volume.GetLabels()[clusterspec.StackLabel] != stack.Name {
			continue
		}
		place := " on " + v.GetNodeName()
		if v.GetPinned() {
			place = " pinned to " + v.GetNodeName() + ", backup: " + formatter.VolumeBackup(v)
		}
		if data := formatter.VolumeData(v); data != "" {
			place += ", " + data
		}
		items = append(items, item{
			Name: strings.TrimPrefix(volume.GetName(), stack.Name+"_"), Kind: "Volume", Users: summary.List(users), Unused: len(v.GetServices()) == 0,
			Note: strings.TrimSpace(summary.Bytes(uint64(max(0, volume.GetSize()))) + place),
		})
	}
	return items
}

func filesOf(s *state.Swarm, stack *state.Stack, d Details) (items []item) {
	for _, f := range d.Files {
		var services []string
		for _, u := range d.Users {
			if bytes.Equal(u.GetFile(), f.GetId()) {
				services = append(services, u.GetName())
			}
		}
		users := usersIn(stack, services)
		if len(users) == 0 && f.GetSpec().GetLabels()[clusterspec.StackLabel] != stack.Name {
			continue
		}
		it := item{
			Name: strings.TrimPrefix(f.GetSpec().GetName(), stack.Name+"_"), Kind: "Secret", Users: summary.List(users), Unused: len(services) == 0,
			Note: fmt.Sprintf("version %d, %s old", max(1, f.GetNumber()), summary.Age(s.Since(f.GetMeta().GetCreatedAt()))),
		}
		if f.GetKind() == modelv1.FileKind_FILE_KIND_CONFIG {
			it.Kind = "Config"
		}
		items = append(items, it)
	}
	return items
}
