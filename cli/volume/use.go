package volume

import (
	"cmp"
	"context"
	"strings"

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
		ArgsUsage: "NODE/COPY [NAME | NODE/COPY...]",
		Description: `The copy becomes the pinned volume NAME. By default, NAME is the name of the copy, without a suffix "-before-TIME". ` +
			`Stop the service first, for example with "ctl service scale db=0". The data that was in use stays as a copy, so you can choose it again. ` +
			`"ctl volume ls" lists the copies. If tasks wait because a host has returned to a snapshot of its disk, the command accepts the older data, ` +
			`and you need not stop the service.`,
		Flags: []cli.Flag{
			&cli.StringSliceFlag{Name: "host-is-off", Usage: "confirm that the silent `NODE` of the volume is switched off"},
			conn.TimeoutFlag(conn.TaskTimeout),
		},
		Before: func(c *cli.Context) error {
			_, err := useRequests(c)
			return err
		},
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			requests, err := useRequests(c)
			if err != nil {
				return err
			}
			for _, req := range requests {
				if err := useCopy(ctx, s, api, req); err != nil {
					return err
				}
			}
			return nil
		}),
	}
}

// useCopy sends one request, and prints its result.
func useCopy(ctx context.Context, s *iostreams.Streams, api *conn.Conn, req *controlv1.UseVolumeRequest) error {
	resp, err := backup.Replace(ctx, api, controlv1.ControlClient.UseVolume, req)
	if err != nil {
		return err
	}
	s.Info("Volume %s is pinned to node %s, with %s.", req.GetName(), resp.GetVolume().GetNodeName(), formatter.VolumeData(resp.GetVolume()))
	return s.Println("%s", req.GetName())
}

// useRequests returns the requests of a command line, which has one copy with a name, or copies without names.
func useRequests(c *cli.Context) (requests []*controlv1.UseVolumeRequest, err error) {
	args := c.Args().Slice()
	if len(args) == 0 || len(args) == 2 && !strings.Contains(args[1], "/") {
		req, err := useRequest(c, c.Args().First(), c.Args().Get(1))
		return []*controlv1.UseVolumeRequest{req}, err
	}
	named := make(map[string]bool)
	for _, ref := range args {
		_, source, _ := strings.Cut(ref, "/")
		req, err := useRequest(c, ref, volumespec.FormerName(source))
		if err != nil {
			return nil, err
		}
		if named[req.GetName()] {
			return nil, iostreams.UsageError("volume use: two copies would get the name %s", req.GetName())
		}
		requests, named[req.GetName()] = append(requests, req), true
	}
	return requests, nil
}

// useRequest returns the request for one copy. It refuses an empty NAME, because an unset variable in a script must not
// replace the volume of production.
func useRequest(c *cli.Context, ref, name string) (*controlv1.UseVolumeRequest, error) {
	node, source, _ := strings.Cut(ref, "/")
	if node == "" || source == "" {
		return nil, iostreams.WithHint(iostreams.UsageError("volume use: want NODE/COPY, and optionally a name"), `"ctl volume ls" lists the copies with their nodes`)
	}
	if err := cmp.Or(volumespec.ValidateName(source), volumespec.ValidateName(name)); err != nil {
		return nil, iostreams.UsageError("volume use: %v", err)
	}
	return &controlv1.UseVolumeRequest{RequestId: conn.RequestID(), Node: node, Copy: source, Name: name, HostsOff: c.StringSlice("host-is-off")}, nil
}
