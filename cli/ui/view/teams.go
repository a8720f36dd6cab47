package view

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
	"github.com/skep-project/skep/internal/teamspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

type teamsPage struct {
	Teams   []teamSection
	More    *link
	Command string
}

type teamSection struct {
	// Role is that of the viewer in the team, or "".
	Name, Role string
	Gauges     []gauge
	Stacks     []link
	Settings   []setting
}

// Teams is the page of all teams that the viewer may see, with their use and their limits.
func Teams(r Request) *Page {
	all := r.Details.Teams // its use is newer
	if all == nil {
		all = r.Swarm.Teams
	}
	part, next := paged(r, all)
	body, lines := teamsPage{More: next, Command: r.command("ctl team ls")}, summary.Teams(all)
	for _, v := range part {
		body.Teams = append(body.Teams, newTeamSection(r, v))
	}
	if r.Swarm.Contact != state.Live {
		lines = summary.Swarm(r.Swarm)
	} else if len(all) == 0 {
		body.Command = r.command("ctl team create shop")
	}
	return r.page("teams", "/teams", "Teams", headOf(lines), body)
}

func newTeamSection(r Request, v *controlv1.TeamView) teamSection {
	team := v.GetTeam().GetSpec()
	out := teamSection{Name: team.GetName(), Role: formatter.TeamRoles(r.Viewer.Grants)[team.GetName()], Stacks: teamStacks(r.Swarm, team), Settings: []setting{
		{Name: "Nodes", Text: strings.Join(team.GetConstraints(), " and ")},
		{Name: "Allowed", Text: cmp.Or(strings.Join(team.GetAllow(), ", "), "No exceptions")},
		{Name: "Changes", Text: fmt.Sprintf("%d a second", team.GetChangesPerSecond())},
	}}
	for _, l := range teamspec.Limits {
		used, limit := l.Of(v.GetUse()), l.Of(team.GetLimits())
		out.Gauges = append(out.Gauges, gauge{
			Name: strings.ToUpper(l.Noun[:1]) + l.Noun[1:], Note: l.Format(used) + " of " + l.Format(limit), Used: percentOf(float64(used), float64(max(1, limit))),
		})
	}
	return out
}

// teamStacks returns links to the deployed stacks of a team, and then the names of its other ones.
func teamStacks(s *state.Swarm, team *modelv1.TeamSpec) (links []link) {
	for _, stack := range s.Stacks {
		if teamspec.Owns(team, stack.Name) {
			links = append(links, link{Text: stack.Name, Path: stackPath(stack.Name)})
		}
	}
	for _, name := range team.GetStacks() {
		if s.Stack(name) == nil {
			links = append(links, link{Text: name})
		}
	}
	return links
}
