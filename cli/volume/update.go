package volume

import (
	"cmp"
	"context"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func update(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:        "update",
		Usage:       "grow a cluster volume, or change its failover or secrets",
		ArgsUsage:   "VOLUME",
		Description: "A volume cannot shrink. If it is attached to no node, its file system grows at the next mount. --failover=false turns failover off.",
		Flags: append([]cli.Flag{
			&cli.StringFlag{Name: "required-bytes", Usage: "grow the volume to at least `SIZE`"}, failoverFlag(), secretFlag(),
			&cli.StringFlag{Name: "availability", Hidden: true},
		}, waitFlags()...),
		Before: func(c *cli.Context) error { return cmp.Or(requireOneVolume(c), refuseUnsupported(c)) },
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			req, err := updateRequest(c)
			if err != nil {
				return err
			}
			api.Waiting("the swarm to accept the change")
			resp, err := conn.Change(ctx, api, controlv1.ControlClient.UpdateClusterVolume, req)
			if err != nil {
				return err
			}
			s.Warnings(resp.GetWarnings())
			if req.RequiredBytes != nil {
				if err := grown.wait(ctx, c, api, resp.GetVolume()); err != nil {
					return err
				}
			}
			return s.Println("%s", req.GetRef())
		}),
	}
}

func updateRequest(c *cli.Context) (*controlv1.UpdateClusterVolumeRequest, error) {
	if !slices.ContainsFunc([]string{"required-bytes", "failover", "secret"}, c.IsSet) {
		return nil, iostreams.WithHint(iostreams.UsageError("volume update: nothing to change"), "add --required-bytes, --failover or --secret")
	}
	size, sizeErr := readSize(c, "required-bytes")
	secrets, secretsErr := readSecrets(c)
	req := &controlv1.UpdateClusterVolumeRequest{RequestId: conn.RequestID(), Ref: c.Args().First(), Secrets: secrets}
	if c.IsSet("required-bytes") {
		req.RequiredBytes = &size
	}
	if c.IsSet("failover") {
		req.Failover = new(c.Bool("failover"))
	}
	return req, cmp.Or(sizeErr, secretsErr)
}
