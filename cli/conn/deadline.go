package conn

import (
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/clusterspec"
)

// DeadlineFlag returns the flag --deadline of commands that make tasks leave a node.
func DeadlineFlag() cli.Flag {
	return &cli.StringFlag{Name: "deadline", Value: clusterspec.FormatDrainDeadline(clusterspec.WaitingDrainDeadline),
		Usage: "let tasks that must leave the node serve until their successors are prepared, for at most `TIME` (never: without a limit)"}
}

// Deadline returns the value of --deadline, or that of --timeout if that is given and shorter. A negative value means never.
func Deadline(c *cli.Context) (time.Duration, error) {
	d, err := clusterspec.ParseDrainDeadline(c.String("deadline"))
	if err != nil {
		return 0, iostreams.UsageError("--deadline %q: %v", c.String("deadline"), err)
	}
	if c.IsSet("timeout") {
		d = min(d, c.Duration("timeout"))
	}
	return d, nil
}
