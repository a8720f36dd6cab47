package node

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func accept(s *iostreams.Streams) *cli.Command {
	return pendingCommand(s, "accept", "accept pending nodes; first compare their keys with those that the nodes show", func(ctx context.Context, api *conn.Conn, ref string) (string, error) {
		api.Waiting("node %s to be accepted", ref)
		resp, err := conn.Change(ctx, api, controlv1.ControlClient.AcceptNode, &controlv1.AcceptNodeRequest{RequestId: conn.RequestID(), Ref: ref})
		if resp.GetUnchanged() {
			return "Node " + ref + " is already accepted.", err
		}
		return "Node " + ref + " accepted.", err
	})
}

func reject(s *iostreams.Streams) *cli.Command {
	return pendingCommand(s, "reject", "reject pending nodes", func(ctx context.Context, api *conn.Conn, ref string) (string, error) {
		api.Waiting("node %s to be rejected", ref)
		confirmed, err := objects.ConfirmPrefix(objects.Node, "reject")(ctx, api, ref)
		if err != nil {
			return "", err
		}
		resp, err := conn.Change(ctx, api, controlv1.ControlClient.RejectNode, &controlv1.RejectNodeRequest{RequestId: conn.RequestID(), Ref: confirmed})
		if resp.GetUnchanged() {
			return "Node " + ref + " was already rejected.", err
		}
		return "Node " + ref + " rejected.", err
	})
}

func pendingCommand(s *iostreams.Streams, name, usage string, do func(ctx context.Context, api *conn.Conn, ref string) (string, error)) *cli.Command {
	return &cli.Command{
		Name: name, Usage: usage, ArgsUsage: "NODE...",
		Flags:  []cli.Flag{conn.TimeoutFlag(conn.AnswerTimeout)},
		Before: needNodes,
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			return conn.EachOnce(ctx, c.Args().Slice(), func(ctx context.Context, ref string) error {
				message, err := do(ctx, api, ref)
				if err != nil {
					return err
				}
				return s.Println("%s", message)
			})
		}),
	}
}
