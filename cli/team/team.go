// Package team implements "ctl team", which manages the teams of a swarm: their stacks, allowances, nodes and limits.
//
// It owns the flags and output formats of teams. Package internal/teamspec has the rules, and the managers apply them.
//
// Invariant: a command shows the objects that a team will adopt before it requests the change.
package team

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// Command returns "ctl team".
func Command(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:        "team",
		Usage:       "manage teams, whose users see and change only their own stacks",
		Subcommands: []*cli.Command{create(s), inspect(s), ls(s), rm(s), update(s)},
	}
}

const listHint = `"ctl team ls" lists them`

func explainOldManager(err error) error { return objects.ExplainOldManager(err, "teams") }

func rm(s *iostreams.Streams) *cli.Command {
	return objects.Remove{
		Usage: "remove teams that have no users; their objects stay", ArgsUsage: "TEAM...", Before: objects.Required("team", listHint), Waiting: "team %s to be removed",
		Confirm: func(_ context.Context, _ *conn.Conn, ref string) (string, error) { return ref, nil }, // the beginning of an id matches no team
		Do: func(ctx context.Context, api *conn.Conn, ref string) error {
			_, err := conn.Change(ctx, api, controlv1.ControlClient.RemoveTeam, &controlv1.RemoveTeamRequest{RequestId: conn.RequestID(), Ref: ref})
			return explainOldManager(err)
		},
	}.Command(s)
}
