package image

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/containerd/errdefs"
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/resolver"
	"github.com/skep-project/skep/internal/imageref"
	"github.com/skep-project/skep/internal/natural"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

var verdictTable = formatter.Table{
	Columns: []formatter.Column{
		{Field: "Service", Header: "SERVICE"}, {Field: "Image", Header: "IMAGE"}, {Field: "Trusted", Header: "TRUSTED"}, {Field: "Reason", Header: "REASON"},
	},
	Default: []formatter.Cell{{Text: "{{.Service}}"}, {Text: "{{.Image}}", MinWidth: 20}, {Text: "{{.Trusted}}"}, {Text: "{{.Reason}}", MinWidth: 40}},
	Quiet:   "Image",
}

func trustCheck(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "check",
		Usage:     "compare the images of all services with the rules, or some images before a deployment",
		ArgsUsage: "[IMAGE...]",
		Description: "The leader asks the registries for what the services have no proof of, and stores the new proofs. That replaces no task. " +
			"The exit code is 1 if an image is not trusted.",
		Flags: append(formatter.ListFlags(),
			&cli.BoolFlag{Name: "offline", Usage: "use only the stored proofs of the services, and ask no registry"},
			&cli.BoolFlag{Name: "with-registry-auth", Usage: "send the credentials for the registry of each IMAGE from the Docker configuration"},
			conn.TimeoutFlag(conn.TaskTimeout)),
		Before: func(c *cli.Context) error {
			if c.Bool("offline") && c.Args().Present() {
				return iostreams.UsageError("image trust check: --offline is for the services, and takes no IMAGE")
			}
			return nil
		},
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			rules, err := readTrust(ctx, api)
			if err != nil {
				return err
			}
			if len(rules.GetRules()) == 0 {
				return iostreams.WithHint(errors.New("the swarm has no rules for images"), "an admin can add one: ctl image trust add PATTERN")
			}
			var v verdicts
			if c.Args().Present() {
				err = v.checkImages(ctx, c, api)
			} else {
				err = v.checkServices(ctx, api, c.Bool("offline"))
			}
			if err != nil {
				return err
			}
			if err := verdictTable.Print(s.Out, formatter.OptionsFrom(s, c), v.rows); err != nil || v.untrusted == 0 {
				return err
			}
			return fmt.Errorf("the rules do not trust %d of %s", v.untrusted, formatter.Count(uint64(len(v.rows)), "image"))
		}),
	}
}

// verdicts collects the rows of a check.
type verdicts struct {
	rows      []formatter.Row
	untrusted int
}

func (v *verdicts) add(service string, found []*controlv1.ImageVerdict) {
	for _, x := range found {
		v.rows = append(v.rows, formatter.Row{
			"Service": service, "Image": imageref.Short(x.GetImage(), true), "Trusted": strconv.FormatBool(x.GetTrusted()), "Reason": x.GetReason(),
		})
		if !x.GetTrusted() {
			v.untrusted++
		}
	}
}

func (v *verdicts) checkImages(ctx context.Context, c *cli.Context, api *conn.Conn) (err error) {
	logins := resolver.New(api)
	for _, image := range c.Args().Slice() {
		req := &controlv1.CheckImagesRequest{RequestId: conn.RequestID(), Subject: &controlv1.CheckImagesRequest_Image{Image: image}}
		if c.Bool("with-registry-auth") {
			if req.RegistryAuth, err = logins.Credentials(ctx, image, "so the leader asks without credentials"); err != nil {
				return err
			}
		}
		api.Waiting("the registry of image %s", image)
		resp, err := conn.ChangeInTime(ctx, api, controlv1.ControlClient.CheckImages, req)
		if err != nil {
			return err
		}
		v.add("", resp.GetVerdicts())
	}
	return nil
}

func (v *verdicts) checkServices(ctx context.Context, api *conn.Conn, offline bool) error {
	services, err := conn.ListServices(ctx, api, nil)
	if err != nil {
		return err
	}
	name := func(s *controlv1.ServiceView) string { return s.GetService().GetSpec().GetName() }
	slices.SortFunc(services, func(a, b *controlv1.ServiceView) int { return natural.Compare(name(a), name(b)) })
	for _, s := range services {
		found := s.GetImages()
		if s.GetService().GetRemoving() {
			continue
		}
		if !offline && slices.ContainsFunc(found, (*controlv1.ImageVerdict).GetIncomplete) {
			api.Waiting("the registry of service %s", name(s))
			if found, err = askRegistries(ctx, api, s); err != nil {
				return err
			}
		}
		v.add(name(s), found)
	}
	return nil
}

// askRegistries returns the new verdicts of a service. A user who may only view the service gets the stored ones.
func askRegistries(ctx context.Context, api *conn.Conn, s *controlv1.ServiceView) ([]*controlv1.ImageVerdict, error) {
	resp, err := conn.ChangeInTime(ctx, api, controlv1.ControlClient.CheckImages, &controlv1.CheckImagesRequest{
		RequestId: conn.RequestID(), Subject: &controlv1.CheckImagesRequest_Service{Service: formatter.ID(s.GetService().GetId())},
	})
	if errdefs.IsPermissionDenied(err) || errdefs.IsNotFound(err) {
		return s.GetImages(), nil
	}
	return resp.GetVerdicts(), err
}
