package user

import (
	"context"

	"github.com/containerd/errdefs"
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func create(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "create",
		Usage:     "create a user with remote access, and write a context for it",
		ArgsUsage: "NAME",
		Flags:     append(RoleFlags(), ttlFlag("8h"), outputFlag(), conn.TimeoutFlag(conn.AnswerTimeout)),
		Before: func(c *cli.Context) error {
			if c.Args().Len() != 1 {
				return iostreams.WithHint(iostreams.UsageError("user create: want one user name"), objects.Usage(c))
			}
			_, _, err := ParseRole(c)
			return err
		},
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			role, grants, err := ParseRole(c)
			if err != nil {
				return err
			}
			key, csr, err := generateKey()
			if err != nil {
				return err
			}
			out, err := openOutput(s, c.String("output"))
			if err != nil {
				return err
			}
			defer out.close()
			resp, err := conn.Change(ctx, api, controlv1.ControlClient.CreateUser, &controlv1.CreateUserRequest{
				RequestId: conn.RequestID(), Name: c.Args().First(), Role: role, Grants: grants, Secrets: c.StringSlice("secret"),
				Ttl: int64(c.Duration("ttl")), Csr: csr,
			})
			if err != nil {
				return err
			}
			WarnOfMissingSecrets(ctx, c, api)
			return out.write(resp.GetIssued(), key)
		}),
	}
}

// WarnOfMissingSecrets warns of each --secret that is not the name of a secret. It ignores other errors, because the role is given already.
func WarnOfMissingSecrets(ctx context.Context, c *cli.Context, api *conn.Conn) {
	for _, name := range c.StringSlice("secret") {
		resp, err := conn.Read(ctx, api, controlv1.ControlClient.GetSecret, &controlv1.GetSecretRequest{Ref: name})
		if errdefs.IsNotFound(err) || err == nil && resp.GetSecret().GetSpec().GetName() != name {
			api.Streams().Warn("no secret has the name " + name + ", and a supplier cannot create it; check the name, and unless a stack file declares the secret, run: ctl secret create " + name + " FILE")
		}
	}
}
