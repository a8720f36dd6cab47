package summary

import (
	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/internal/teamspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// Teams returns the first two lines about teams.
func Teams(teams []*controlv1.TeamView) Lines {
	name := func(v *controlv1.TeamView) string { return v.GetTeam().GetSpec().GetName() }
	const effect = "The managers refuse a change that needs more than a limit."
	switch full := state.Where(teams, func(v *controlv1.TeamView) bool { return len(reachedLimits(v)) > 0 }); {
	case len(teams) == 0:
		return Lines{First: "No teams yet.", Second: "The users of a team see and change only its stacks."}
	case len(full) == 0:
		return Lines{First: Verb(len(teams), "Team "+name(teams[0])+" is below its limits.", "All "+Count(len(teams), "team")+" are below their limits."), Second: effect}
	case len(full) == 1:
		return Lines{First: "Team " + name(full[0]) + " has reached its limit for " + List(reachedLimits(full[0])) + ".", Second: effect}
	default:
		return Lines{First: "The teams " + List(Names(full, name)) + " have reached a limit.", Second: effect}
	}
}

// reachedLimits leaves out what the team neither has nor may have.
func reachedLimits(v *controlv1.TeamView) (nouns []string) {
	for _, l := range teamspec.Limits {
		if l.Of(v.GetUse()) >= max(1, l.Of(v.GetTeam().GetSpec().GetLimits())) {
			nouns = append(nouns, l.Noun)
		}
	}
	return nouns
}
