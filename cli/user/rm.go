package user

import (
	"context"
	"fmt"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func rm(s *iostreams.Streams) *cli.Command {
	cmd := objects.Remove{
		Usage: "remove users, and end their open calls at once", ArgsUsage: "USER...", Before: needUsersOrSubject, Waiting: "user %s to be removed",
		Confirm: objects.ConfirmPrefix(objects.User, "remove"),
		Do: func(ctx context.Context, api *conn.Conn, ref string) error {
			_, err := conn.Change(ctx, api, controlv1.ControlClient.RemoveUser, &controlv1.RemoveUserRequest{RequestId: conn.RequestID(), Ref: ref})
			if errdefs.IsNotFound(err) && strings.Contains(ref, "@") {
				return iostreams.WithHint(err, "end the logins of a person with: ctl user rm --subject EMAIL")
			}
			return err
		},
	}.Command(s)
	cmd.Flags = append(cmd.Flags, &cli.StringFlag{Name: "subject", Usage: "in place of users: end all logins whose token had `SUBJECT` as its claim sub, email, preferred_username, upn or oid"})
	removeUsers := cmd.Action
	cmd.Action = func(c *cli.Context) error {
		if c.IsSet("subject") {
			return conn.With(s, endLogins)(c)
		}
		return removeUsers(c)
	}
	return cmd
}

func needUsersOrSubject(c *cli.Context) error {
	switch {
	case !c.IsSet("subject"):
		return needUsers(c)
	case c.Args().Present() || c.String("subject") == "":
		return iostreams.UsageError("user rm: want either users or one --subject")
	}
	return nil
}

func endLogins(ctx context.Context, c *cli.Context, api *conn.Conn) error {
	subject := c.String("subject")
	api.Waiting("the logins of %s to end", subject)
	resp, err := conn.Change(ctx, api, controlv1.ControlClient.EndLogins, &controlv1.EndLoginsRequest{Subject: subject})
	switch {
	case err != nil:
		return err
	case resp.GetEnded() == 0:
		return iostreams.WithHint(fmt.Errorf("subject %s has no login", subject), `"ctl user ls --format '{{.Name}} {{.Subject}}'" lists them`)
	}
	api.Streams().Info("ended logins: %d; only the provider or the removal of a rule prevents the next one", resp.GetEnded())
	return api.Streams().Println("%s", subject)
}
