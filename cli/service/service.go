// Package service implements "ctl service", which manages the services of a swarm.
//
// It owns the output formats of services. cli/spec converts flags to specs, and
// cli/progress shows progress.
package service

import (
	"context"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	"github.com/skep-project/skep/cli/spec"
	"github.com/skep-project/skep/internal/textfile"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// Command returns "ctl service".
func Command(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:  "service",
		Usage: "create, change and inspect services",
		Subcommands: []*cli.Command{
			balance(s), cert(s), create(s), fence(s), inspect(s), logs(s), ls(s), promote(s), ps(s), rm(s), rollbackCommand(s), runCommand(s), scale(s), update(s),
		},
	}
}

// requireService refuses a command line without a service.
var requireService = objects.Required("service", listHint)

// listHint says how to list the services.
const listHint = `"ctl service ls" lists them`

func get(ctx context.Context, api *conn.Conn, ref string) (*controlv1.ServiceView, error) {
	resp, err := conn.Read(ctx, api, controlv1.ControlClient.GetService, &controlv1.GetServiceRequest{Ref: ref})
	return resp.GetService(), err
}

func host(s *iostreams.Streams) spec.Host {
	return spec.Host{LookupEnv: s.LookupEnv, ReadFile: textfile.Read, Warn: s.Warn}
}

func idOf(v *controlv1.ServiceView) string { return formatter.ID(v.GetService().GetId()) }

// since formats the time since ns for the pretty format.
func since(s *iostreams.Streams, ns int64) string {
	if ns == 0 {
		return ""
	}
	return formatter.FormatDuration(max(0, s.Now().Sub(time.Unix(0, ns)))) + " ago"
}
