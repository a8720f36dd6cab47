// Package issuer implements "ctl issuer", which manages the identity providers and CI platforms whose tokens give logins.
//
// It owns the flags and output formats of issuers and of their rules. The managers validate both.
package issuer

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// Command returns "ctl issuer".
func Command(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:        "issuer",
		Usage:       "manage the identity providers and CI platforms with which people and jobs log in",
		Subcommands: []*cli.Command{add(s), allow(s), disallow(s), inspect(s), ls(s), rm(s), update(s)},
	}
}

const listHint = `"ctl issuer ls" lists them`

func rm(s *iostreams.Streams) *cli.Command {
	return objects.Remove{
		Usage: "remove issuers with their rules, and end their logins at once", ArgsUsage: "ISSUER...", Before: objects.Required("issuer", listHint), Waiting: "issuer %s to be removed",
		Confirm: func(_ context.Context, _ *conn.Conn, ref string) (string, error) { return ref, nil }, // the beginning of an id matches no issuer
		Do: func(ctx context.Context, api *conn.Conn, ref string) error {
			_, err := conn.Change(ctx, api, controlv1.ControlClient.RemoveIssuer, &controlv1.RemoveIssuerRequest{RequestId: conn.RequestID(), Ref: ref})
			return err
		},
	}.Command(s)
}
