package volume

import (
	"cmp"
	"context"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/volume/backup"
	"github.com/skep-project/skep/internal/volumespec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func use(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "use",
		Usage:     "choose the copy of a volume that its services get, for example to undo a restore",
		ArgsUsage: "NODE/COPY [NAME]",
		Description: `The copy becomes the pinned volume NAME. By default, NAME is the name of the copy, without a suffix "-before-TIME". ` +
			`Stop the service first, for example with "ctl service scale db=0". The data that was in use stays as a copy, so you can choose it again. ` +
			`"ctl volume ls" lists the copies.`,
		Flags: []cli.Flag{
			&cli.StringSliceFlag{Name: "host-is-off", Usage: "confirm that the silent `NODE` of the volume is switched off"},
			conn.TimeoutFlag(conn.TaskTimeout),
		},
		Before: func(c *cli.Context) error {
			_, err := useRequest(c)
			return err
		},
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			req, err := useRequest(c)
			if err != nil {
				return err
			}
			resp, err := backup.Replace(ctx, api, controlv1.ControlClient.UseVolume, req)
			if errdefs.IsNotImplemented(err) {
				return iostreams.WithHint(err, "upgrade the managers first")
			}
			if err != nil {
				return err
			}
			s.Info("Volume %s is pinned to node %s, with %s.", req.GetName(), resp.GetVolume().GetNodeName(), formatter.VolumeData(resp.GetVolume()))
			return s.Println("%s", req.GetName())
		}),
	}
}

// useRequest returns the request of a command line. It refuses an empty NAME, because an unset variable in a script must not
// replace the volume of production.
func useRequest(c *cli.Context) (*controlv1.UseVolumeRequest, error) {
	node, source, _ := strings.Cut(c.Args().First(), "/")
	name := c.Args().Get(1)
	if c.NArg() == 1 {
		name = volumespec.FormerName(source)
	}
	if c.NArg() > 2 || node == "" || source == "" {
		return nil, iostreams.WithHint(iostreams.UsageError("volume use: want NODE/COPY, and optionally a name"), `"ctl volume ls" lists the copies with their nodes`)
	}
	if err := cmp.Or(volumespec.ValidateName(source), volumespec.ValidateName(name)); err != nil {
		return nil, iostreams.UsageError("volume use: %v", err)
	}
	return &controlv1.UseVolumeRequest{RequestId: conn.RequestID(), Node: node, Copy: source, Name: name, HostsOff: c.StringSlice("host-is-off")}, nil
}
