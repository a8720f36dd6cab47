// Package swarm implements "ctl swarm", which creates, joins, leaves, configures, backs
// up and restores a swarm.
//
// It owns the output of these commands and the encryption of backups: ctl encrypts a
// backup before it reaches a disk. The daemon performs the membership changes.
package swarm

import (
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/token"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// DefaultPort is the default port of managers.
const DefaultPort = "2377"

// Command returns "ctl swarm".
func Command(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:        "swarm",
		Usage:       "create, join, configure, leave, back up and restore a swarm",
		Subcommands: []*cli.Command{rootCA(s), check(s), initialise(s), join(s), joinToken(s), leave(s), rotate(s), serviceCA(s), token.Command(s), update(s), unlock(s), unlockKey(s), backupCommand(s), restore(s)},
	}
}

// addressFlags returns the flags of a node that becomes a member.
func addressFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "advertise-addr", Usage: "advertise `ADDRESS` to the other nodes: IP[:PORT] or an interface"},
		&cli.StringFlag{Name: "listen-addr", Value: "0.0.0.0:" + DefaultPort, Usage: "listen on `ADDRESS`"},
		&cli.StringFlag{Name: "availability", Value: "active", Usage: "active, pause or drain"},
		&cli.StringFlag{Name: "data-path-addr", Usage: "exchange the packets of networks at `ADDRESS`: an IPv4 address or an interface (default: the advertised address)"},
	}
}

func availability(c *cli.Context) (modelv1.Availability, error) {
	a, ok := modelv1.Availability_value["AVAILABILITY_"+strings.ToUpper(c.String("availability"))]
	if !ok || a == 0 {
		return 0, iostreams.UsageError("--availability %q: want active, pause or drain", c.String("availability"))
	}
	return modelv1.Availability(a), nil
}
