package service

import (
	"context"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/converge"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func rm(s *iostreams.Streams) *cli.Command {
	return objects.Remove{
		Usage: "remove services and their tasks", ArgsUsage: "SERVICE...", Before: requireService, Waiting: "service %s to be removed",
		Confirm: objects.ConfirmPrefix(objects.Service, "remove"),
		Do: func(ctx context.Context, api *conn.Conn, ref string) error {
			resp, err := conn.Change(ctx, api, controlv1.ControlClient.RemoveService, &controlv1.RemoveServiceRequest{RequestId: conn.RequestID(), Ref: ref})
			if err != nil {
				return err
			}
			if id := formatter.ID(resp.GetId()); strings.HasPrefix(id, ref) {
				return converge.AwaitClosedPorts(ctx, api, &controlv1.Filter{Ids: []string{id}})
			}
			return converge.AwaitClosedPortsOf(ctx, api, ref)
		},
	}.Command(s)
}
