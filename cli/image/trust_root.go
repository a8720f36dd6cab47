package image

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/imagetrust"
	"github.com/skep-project/skep/internal/textfile"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func trustRoot(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "root",
		Usage:     "replace the root of Sigstore with which the managers verify identities, or print it",
		ArgsUsage: "[FILE]",
		Description: "FILE is a trusted_root.json: that of your own Sigstore, or a newer one of the public Sigstore. Without one, the managers use the " +
			"public root in their release. After a change, \"ctl image trust check\" must verify the signatures of identities again.",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "reset", Usage: "use the public root in the release again"},
			forceFlag(), conn.TimeoutFlag(conn.AnswerTimeout),
		},
		Action: func(c *cli.Context) (err error) {
			var root []byte
			switch reset := c.Bool("reset"); {
			case c.NArg() > 1, reset && c.Args().Present():
				return iostreams.UsageError("image trust root: want one FILE or --reset")
			case !reset && !c.Args().Present():
				return printRoot(c, s)
			case !reset:
				if root, err = textfile.Read(c.Args().First(), imagetrust.MaxRootBytes); err != nil {
					return iostreams.UsageError("image trust root: %v", err)
				} else if len(root) == 0 {
					return iostreams.UsageError("image trust root: %s is empty", c.Args().First())
				}
			}
			return changeTrust(c, s, &controlv1.UpdateImageTrustRequest{Change: &controlv1.UpdateImageTrustRequest_SigstoreRoot{SigstoreRoot: root}}, "Swarm updated.")
		},
	}
}

func printRoot(c *cli.Context, s *iostreams.Streams) error {
	return conn.With(s, func(ctx context.Context, _ *cli.Context, api *conn.Conn) error {
		trust, err := readTrust(ctx, api)
		switch {
		case err != nil:
			return err
		case len(trust.GetSigstoreRoot()) == 0:
			s.Info("the managers use the root of the public Sigstore that is in their release")
			return nil
		}
		_, err = s.Out.Write(trust.GetSigstoreRoot())
		return err
	})(c)
}
