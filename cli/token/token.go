// Package token implements "ctl swarm token", which manages join tokens.
//
// It owns the output formats of tokens and generates their secrets. The managers receive
// only a hash, so the output of create is the only copy of the token.
package token

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Command returns "ctl swarm token".
func Command(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:        "token",
		Usage:       "create, list and revoke join tokens with a limited lifetime and number of uses",
		Subcommands: []*cli.Command{create(s), inspect(s), ls(s), revoke(s)},
	}
}

// needTokens refuses a command line without a token.
var needTokens = objects.Required("token", `"ctl swarm token ls" lists the token ids`)

func revoke(s *iostreams.Streams) *cli.Command {
	c := objects.Remove{
		Usage:     "revoke join tokens; nodes that joined remain, pending nodes are rejected",
		ArgsUsage: "TOKEN...", Before: needTokens, Waiting: "token %s to be revoked",
		Confirm: objects.ConfirmPrefix(objects.Token, "revoke"),
		Do: func(ctx context.Context, api *conn.Conn, ref string) error {
			_, err := conn.Change(ctx, api, controlv1.ControlClient.RevokeToken, &controlv1.RevokeTokenRequest{RequestId: conn.RequestID(), Ref: ref})
			return err
		},
	}.Command(s)
	c.Name, c.Aliases = "revoke", []string{"rm", "remove"}
	return c
}

func role(r modelv1.Role) string {
	if r == modelv1.Role_ROLE_MANAGER {
		return "manager"
	}
	return "worker"
}
