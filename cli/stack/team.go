package stack

import (
	"context"
	"strings"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/teamspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// readTeam returns the team that owns a stack, or nil. It returns an error for the stack of others if the user is in teams.
func readTeam(ctx context.Context, api *conn.Conn, stack string) (*modelv1.TeamSpec, error) {
	teams, err := conn.ListTeamsWithoutUse(ctx, api)
	if err != nil {
		return nil, err
	}
	var stacks []string
	for _, v := range teams {
		team := v.GetTeam().GetSpec()
		if teamspec.Owns(team, stack) {
			return team, nil
		}
		stacks = append(stacks, team.GetStacks()...)
	}
	if api.InTeams() && len(teams) > 0 {
		return nil, iostreams.WithHint(rpc.Errorf(errdefs.ErrPermissionDenied, "stack %s: the user's teams have only the stacks %s", stack, strings.Join(stacks, ", ")),
			"an admin can add it: ctl team update --stack "+stack+" "+teams[0].GetTeam().GetSpec().GetName())
	}
	return nil, nil
}
