package conn

import (
	"context"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/featurelevel"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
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

// NeedDeadline returns an error if --deadline asks for time that the swarm cannot give, because it stops all tasks at once.
func NeedDeadline(ctx context.Context, c *cli.Context, api *Conn) error {
	if d, err := Deadline(c); err != nil || d == 0 || !c.IsSet("deadline") {
		return err
	}
	return NeedFeatureLevel(ctx, api, "--deadline", featurelevel.OfField(&controlv1.UpdateNodeRequest{}, "deadline").Level)
}
