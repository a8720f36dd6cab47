package node

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/keys"
	"github.com/skep-project/skep/cli/objects"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func rm(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "rm",
		Aliases:   []string{"remove"},
		Usage:     "remove nodes from the swarm",
		ArgsUsage: "NODE...",
		Description: "With --force, the command lists the stored secrets that the node has ever received, with the commands that replace them. " +
			"The audit trail has that list for every removal.\n" + keys.CompromisedHelp,
		Flags: append([]cli.Flag{
			&cli.BoolFlag{Name: "force", Aliases: []string{"f"}, Usage: "remove the node even if it is not down; with --compromised: make the changes, instead of only listing them"},
			conn.TimeoutFlag(conn.AnswerTimeout),
			&cli.BoolFlag{Name: "detach", Aliases: []string{"d"}, Usage: "with --compromised: do not wait until the keys are replaced"},
		}, keys.CompromisedFlags()...),
		Before: needNodes,
		Action: keys.WithCompromised(s, true, conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			return conn.EachOnce(ctx, c.Args().Slice(), func(ctx context.Context, ref string) error {
				api.Waiting("node %s to be removed", ref)
				confirmed, err := objects.ConfirmPrefix(objects.Node, "remove")(ctx, api, ref)
				if err != nil {
					return err
				}
				resp, err := conn.Change(ctx, api, controlv1.ControlClient.RemoveNode,
					&controlv1.RemoveNodeRequest{RequestId: conn.RequestID(), Ref: confirmed, Force: c.Bool("force")})
				if err != nil {
					return err
				}
				s.Warnings(resp.GetWarnings())
				keys.ShowExposure(ctx, api, ref, resp.GetExposure(), c.Bool("force"))
				return s.Println("%s", ref)
			})
		})),
	}
}
