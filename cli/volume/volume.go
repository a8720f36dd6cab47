// Package volume implements "ctl volume", which manages the volumes of all nodes and the cluster volumes.
//
// It owns the output formats of volumes, which are Docker's with the node as an addition. The managers
// ask the nodes for their volumes.
//
// Invariant: only "rm" deletes the data of a cluster volume, after a confirmation. A local volume with the same name is NODE/VOLUME.
package volume

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	"github.com/skep-project/skep/cli/volume/backup"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// All local volumes have this driver and scope. Docker's commands show them.
const (
	driver = "local"
	scope  = "local"
)

// clusterScope is the scope that Docker's commands show for a cluster volume.
const clusterScope = "global"

// Command returns "ctl volume".
func Command(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:        "volume",
		Usage:       "create, inspect and remove volumes, which keep the data of services",
		Subcommands: []*cli.Command{backup.Command(s), create(s), detach(s), inspect(s), ls(s), move(s), prune(s), backup.RestoreCommand(s), rm(s), unpin(s), update(s), use(s)},
	}
}

// requireVolume refuses a command line without a volume.
var requireVolume = objects.Required("volume", `"ctl volume ls" lists them`)

func unpin(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "unpin",
		Usage:     "let the tasks of pinned volumes run on other nodes, without the data",
		ArgsUsage: "VOLUME...",
		Description: "Use this if the node of a volume is lost for good. The data stays on the node, and the next task can start on another node with an empty volume. " +
			`Jobs with the volume wait until "ctl volume create --opt pin=true VOLUME" pins it again, so restore its data first.`,
		Flags:  []cli.Flag{conn.TimeoutFlag(conn.AnswerTimeout)},
		Before: requireVolume,
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			return conn.Each(ctx, c.Args().Slice(), func(ctx context.Context, ref string) error {
				api.Waiting("volume %s to be unpinned", ref)
				resp, err := conn.Change(ctx, api, controlv1.ControlClient.UnpinVolume, &controlv1.UnpinVolumeRequest{RequestId: conn.RequestID(), Ref: ref})
				if err != nil {
					return err
				}
				s.Warnings(resp.GetWarnings())
				return s.Println("%s", ref)
			})
		}),
	}
}
