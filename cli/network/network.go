// Package network implements "ctl network", which manages the networks that connect the
// containers of services.
//
// It owns the output formats of networks, which are Docker's. The managers check names and
// subnets.
package network

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// All networks have this driver and scope. Docker's commands show them.
const (
	driver = "overlay"
	scope  = "swarm"
)

// Command returns "ctl network".
func Command(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:        "network",
		Usage:       "create, inspect, check and remove networks",
		Subcommands: []*cli.Command{check(s), create(s), inspect(s), ls(s), prune(s), rm(s)},
	}
}

// requireNetwork refuses a command line without a network.
var requireNetwork = objects.Required("network", `"ctl network ls" lists them`)

func rm(s *iostreams.Streams) *cli.Command {
	return objects.Remove{
		Usage: "remove networks that no service uses", ArgsUsage: "NETWORK...", Before: requireNetwork, Waiting: "network %s to be removed", Force: true,
		Confirm: objects.ConfirmPrefix(objects.Network, "remove"),
		Do: func(ctx context.Context, api *conn.Conn, ref string) error {
			_, err := conn.Change(ctx, api, controlv1.ControlClient.RemoveNetwork, &controlv1.RemoveNetworkRequest{RequestId: conn.RequestID(), Ref: ref})
			return err
		},
	}.Command(s)
}
