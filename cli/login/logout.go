package login

import (
	"context"
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/contextstore"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// LogoutCommand returns "ctl logout".
func LogoutCommand(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:        "logout",
		Usage:       "end the login of the current context, and delete the context with its key",
		Description: "If no manager answers, the command still deletes the context, and exits with 3.",
		Flags:       []cli.Flag{conn.TimeoutFlag(conn.AnswerTimeout)},
		Before: func(c *cli.Context) error {
			if c.Args().Present() {
				return iostreams.WithHint(iostreams.UsageError("logout: want no argument; --context selects the login"), registryHint)
			}
			return nil
		},
		Action: conn.With(s, logout),
	}
}

func logout(ctx context.Context, _ *cli.Context, api *conn.Conn) error {
	who, name := api.Context()
	if who == nil {
		return iostreams.WithHint(iostreams.UsageError("logout: the command uses the socket of a daemon, and no login"), `name the login with --context; "ctl context ls" lists them`)
	}
	if who.Login == nil {
		return iostreams.WithHint(iostreams.UsageError("logout: the current context is no login"), `"ctl context ls" lists the contexts, and "ctl context rm NAME" deletes one`)
	}
	api.LeaveRenewalToCaller()
	api.Waiting("the login to end")
	_, ended := conn.Change(ctx, api, controlv1.ControlClient.Logout, &controlv1.LogoutRequest{})
	if err := contextstore.Open(api.Streams().Getenv).Remove(name); err != nil {
		return err
	}
	if ended != nil && !rpc.IsEndedLogin(ended) {
		return &iostreams.Error{Code: iostreams.Code(ended), Hint: "if there are copies of the context, an admin can end it: ctl user rm " + who.Name(),
			Err: fmt.Errorf("logout: context %s is deleted, but its login may last until its end: %v", name, ended)} //nolint:errorlint // its hint does not help any more
	}
	api.Streams().Info("logged out; the next login needs the address: ctl login %s", who.Login.Address)
	return nil
}
