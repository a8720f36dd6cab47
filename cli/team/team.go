// Package team implements "ctl team", which manages the teams of a swarm: their stacks, allowances, nodes and limits.
//
// It owns the flags and output formats of teams. Package internal/teamspec has the rules, and the managers apply them.
//
// Invariant: a command shows the objects that a team will adopt, and the services that it will release, before it requests the change.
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

func rm(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "rm",
		Aliases:   []string{"remove"},
		Usage:     "remove teams that have no users; their objects stay",
		ArgsUsage: "TEAM...",
		Description: "Remove the stacks of a team first. Services that remain run on without its rules: " +
			"the command lists them and what they gain, and asks on a terminal or warns elsewhere.",
		Flags:  []cli.Flag{conn.TimeoutFlag(conn.AnswerTimeout)},
		Before: objects.Required("team", listHint),
		Action: func(c *cli.Context) error {
			return conn.EachOnce(c.Context, c.Args().Slice(), func(ctx context.Context, ref string) error { return removeTeam(ctx, c, s, ref) })
		},
	}
}

// removeTeam removes one team, and prints its name. The time in which the user answers does not count for --timeout.
func removeTeam(ctx context.Context, c *cli.Context, s *iostreams.Streams, ref string) error {
	var planned *controlv1.TeamChange
	err := conn.With(s, func(ctx context.Context, _ *cli.Context, api *conn.Conn) error {
		api.Waiting("the managers to check team %s", ref)
		resp, err := conn.ReadForChange(ctx, api, controlv1.ControlClient.GetTeam, &controlv1.GetTeamRequest{Ref: ref, TryRemoval: true})
		planned = resp.GetRemoval()
		return err
	})(c)
	if err != nil {
		return err
	}
	showNews(s, ref, true, planned, nil)
	if err := confirm(ctx, s, ref, planned); err != nil {
		return err
	}
	return conn.With(s, func(ctx context.Context, _ *cli.Context, api *conn.Conn) error {
		api.Waiting("team %s to be removed", ref)
		if _, err := conn.Change(ctx, api, controlv1.ControlClient.RemoveTeam, &controlv1.RemoveTeamRequest{RequestId: conn.RequestID(), Ref: ref}); err != nil {
			return err
		}
		return s.Println("%s", ref)
	})(c)
}
