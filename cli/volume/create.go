package volume

import (
	"context"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func create(s *iostreams.Streams) *cli.Command {
	flags := []cli.Flag{
		&cli.StringFlag{Name: "node", Value: "self", Usage: "create the volume on `NODE`", DefaultText: "self, the node that runs the command"},
		&cli.StringFlag{Name: "driver", Aliases: []string{"d"}, Value: driver, Usage: "use `DRIVER`: local, or the name of a CSI driver for a cluster volume"},
		&cli.StringSliceFlag{Name: "opt", Aliases: []string{"o"}, KeepSpace: true, Usage: "set the option `KEY=VALUE`: type, device and o mount a file system, pin=true keeps the tasks of the volume on its node; a CSI driver has its own options"},
		&cli.StringSliceFlag{Name: "label", KeepSpace: true, Usage: "add the label `KEY=VALUE` to the volume"},
	}
	for _, f := range unsupported {
		flags = append(flags, &cli.StringSliceFlag{Name: f.name, Hidden: true})
	}
	return &cli.Command{
		Name:        "create",
		Usage:       "create a volume on a node, or a cluster volume",
		ArgsUsage:   "[NAME]",
		Description: "A service creates its local volumes by itself: this command is for cluster volumes, for volumes with options, and for data that a node already has.",
		Flags:       slices.Concat(flags, clusterFlags(), waitFlags()),
		Before: func(c *cli.Context) error {
			if c.Args().Len() > 1 {
				return iostreams.WithHint(iostreams.UsageError("volume create: want one name, got %d", c.Args().Len()), objects.Usage(c))
			}
			return refuseUnsupported(c)
		},
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			if !strings.EqualFold(c.String("driver"), driver) {
				return createCluster(ctx, c, api)
			}
			req, err := request(c)
			if err != nil {
				return err
			}
			api.Waiting("node %s to create the volume", req.GetNode())
			resp, err := conn.Change(ctx, api, controlv1.ControlClient.CreateVolume, req)
			if err != nil {
				return err
			}
			s.Warnings(resp.GetWarnings())
			return s.Println("%s", resp.GetVolume().GetVolume().GetName())
		}),
	}
}

// request returns the local volume that the command line describes.
func request(c *cli.Context) (*controlv1.CreateVolumeRequest, error) {
	for _, f := range clusterFlags() {
		if name := f.Names()[0]; c.IsSet(name) {
			return nil, iostreams.WithHint(iostreams.UsageError("--%s is only for cluster volumes", name), "name a CSI driver with --driver, or omit --"+name)
		}
	}
	req := &controlv1.CreateVolumeRequest{RequestId: conn.RequestID(), Name: strings.TrimSpace(c.Args().First()), Node: c.String("node")}
	var err error
	if req.Labels, err = pairs(c, "label", false); err != nil {
		return nil, err
	}
	req.Options, err = pairs(c, "opt", true)
	return req, err
}

// pairs parses the values "KEY=VALUE" of a flag. Without needsValue, "KEY" is valid too.
func pairs(c *cli.Context, name string, needsValue bool) (map[string]string, error) {
	out := make(map[string]string)
	for _, text := range c.StringSlice(name) {
		key, value, given := strings.Cut(text, "=")
		if key = strings.TrimSpace(key); key == "" || needsValue && !given {
			return nil, iostreams.UsageError("--%s %q: want KEY=VALUE", name, text)
		}
		out[key] = value
	}
	return out, nil
}
