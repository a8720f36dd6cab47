// Package volume implements "ctl volume", which manages the volumes of all nodes.
//
// It owns the output formats of volumes, which are Docker's with the node as an addition. The managers
// ask the nodes for their volumes.
package volume

import (
	"context"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	"github.com/skep-project/skep/cli/volume/backup"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// All volumes have this driver and scope. Docker's commands show them.
const (
	driver = "local"
	scope  = "local"
)

// Command returns "ctl volume".
func Command(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:        "volume",
		Usage:       "create, inspect and remove volumes, which keep the data of services",
		Subcommands: []*cli.Command{backup.Command(s), create(s), inspect(s), ls(s), move(s), prune(s), backup.RestoreCommand(s), rm(s), unpin(s)},
	}
}

// requireVolume refuses a command line without a volume.
var requireVolume = objects.Required("volume", `"ctl volume ls" lists them`)

func rm(s *iostreams.Streams) *cli.Command {
	return objects.Remove{
		Usage: "delete volumes that no service uses, with their data", ArgsUsage: "VOLUME|NODE/VOLUME...", Before: requireVolume,
		Waiting: "volume %s to be removed", Force: true, Confirm: confirmNode, Do: remove,
	}.Command(s)
}

// confirmNode confirms the node in NODE/VOLUME. A volume itself is found only by its whole name.
func confirmNode(ctx context.Context, api *conn.Conn, ref string) (string, error) {
	node, name, found := strings.Cut(ref, "/")
	if !found {
		return ref, nil
	}
	node, err := objects.ConfirmPrefix(objects.Node, "delete volume "+name+" from")(ctx, api, node)
	return node + "/" + name, err
}

func remove(ctx context.Context, api *conn.Conn, ref string) error {
	_, err := conn.Change(ctx, api, controlv1.ControlClient.RemoveVolume, &controlv1.RemoveVolumeRequest{RequestId: conn.RequestID(), Ref: ref})
	return explainOldManager(err)
}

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
					return explainOldManager(err)
				}
				s.Warnings(resp.GetWarnings())
				return s.Println("%s", ref)
			})
		}),
	}
}

// explainOldManager explains the error of a manager whose version has no volumes.
func explainOldManager(err error) error {
	if errdefs.IsNotImplemented(err) {
		return iostreams.WithHint(rpc.Errorf(errdefs.ErrNotImplemented, "this manager, the leader or the node runs an older version, which has no volumes"), "upgrade all nodes first")
	}
	return err
}
