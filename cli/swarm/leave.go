package swarm

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

func leave(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:  "leave",
		Usage: "remove this node from its swarm, and its containers from this host",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "force", Aliases: []string{"f"}, Usage: "leave even if this node is a manager and the swarm loses its quorum, and kill the containers without a grace period"},
			conn.TimeoutFlag(conn.MembershipTimeout),
		},
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			api.Waiting("the daemon to leave the swarm")
			resp, err := conn.CallLocal(ctx, api, localv1.LocalClient.Leave, &localv1.LeaveRequest{Force: c.Bool("force")})
			if err != nil {
				return err
			}
			s.Warnings(resp.GetWarnings())
			return s.Println("Node left the swarm.")
		}),
	}
}
