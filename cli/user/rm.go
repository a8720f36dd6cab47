package user

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func rm(s *iostreams.Streams) *cli.Command {
	return objects.Remove{
		Usage: "remove users, and end their open calls at once", ArgsUsage: "USER...", Before: needUsers, Waiting: "user %s to be removed",
		Confirm: objects.ConfirmPrefix(objects.User, "remove"),
		Do: func(ctx context.Context, api *conn.Conn, ref string) error {
			_, err := conn.Change(ctx, api, controlv1.ControlClient.RemoveUser, &controlv1.RemoveUserRequest{RequestId: conn.RequestID(), Ref: ref})
			return err
		},
	}.Command(s)
}
