package service

import (
	"cmp"
	"context"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/converge"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/spec"
	"github.com/skep-project/skep/internal/convergence"
	"github.com/skep-project/skep/internal/portspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func create(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "create",
		Usage:     "create and start a service",
		ArgsUsage: "IMAGE [COMMAND] [ARG...]",
		Flags:     append(spec.CreateFlags(), converge.Flags()...),
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			svc, template, err := spec.Create(c, host(s), c.Args().Slice())
			if err != nil {
				return err
			}
			networks, err := spec.Networks(c, "network")
			if err != nil {
				return err
			}
			images := newImageFlags(c, api)
			auth, err := images.credentials(ctx, template.GetContainer().GetImage(), "so nodes pull the image without credentials")
			if err != nil {
				return err
			}
			if err := images.pin(ctx, template, nil, "", auth); err != nil {
				return err
			}
			api.Waiting("the swarm to accept the service")
			resp, err := conn.ChangeInTime(ctx, api, controlv1.ControlClient.CreateService,
				&controlv1.CreateServiceRequest{RequestId: conn.RequestID(), Spec: svc, Template: template, RegistryAuth: auth, Networks: networks})
			if err != nil {
				return err
			}
			s.Warnings(resp.GetWarnings())
			id := formatter.ID(resp.GetId())
			if err := s.Println("%s", id); err != nil || c.Bool("detach") {
				return err
			}
			err = converge.Wait(ctx, c, api, id, cmp.Or(svc.GetName(), id), convergence.Goal{NoRun: svc.GetSchedule() != nil, MountsFrom: 1})
			if svc.GetName() == "" || !slices.ContainsFunc(portspec.All(svc, template), portspec.IsLimited) {
				return err
			}
			// A removed service with this name can have the port without the limit.
			return converge.AndThen(ctx, err, func() error { return converge.AwaitClosedPortsOf(ctx, api, svc.GetName()) })
		}),
	}
}
