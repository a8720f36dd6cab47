package volume

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

const (
	// moveTimeout is the default of --timeout: a large volume takes hours.
	moveTimeout = 24 * time.Hour
	// moveReport is how often the command prints its progress.
	moveReport = 10 * time.Second
)

func move(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "move",
		Usage:     "move a pinned volume to another node, with its data",
		ArgsUsage: "VOLUME",
		Description: "Stop the service first, for example with \"ctl service scale db=0\". The command waits for tasks that are still stopping. " +
			"The node copies the data directly to the other one, at TCP port 7946. Until the copy is complete, the data " +
			"stays where it is. If the command is interrupted, nothing changes.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "to", Usage: "move the volume to `NODE`"},
			conn.TimeoutFlag(moveTimeout),
		},
		Before: func(c *cli.Context) error {
			switch {
			case c.Args().Len() != 1:
				return iostreams.WithHint(iostreams.UsageError("volume move: want one volume, got %d", c.Args().Len()), `"ctl volume move --to NODE VOLUME"`)
			case c.String("to") == "":
				return iostreams.WithHint(iostreams.UsageError("volume move: --to is missing"), `"ctl node ls" lists the nodes`)
			}
			return nil
		},
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			name := c.Args().First()
			api.Waiting("volume %s to be moved", name)
			req, reported := &controlv1.MoveVolumeRequest{RequestId: conn.RequestID(), Ref: name, Node: c.String("to")}, s.Now()
			for awaited := ""; ; {
				resp, err := conn.Change(ctx, api, controlv1.ControlClient.MoveVolume, req)
				if err != nil {
					return err
				}
				if resp.GetDone() {
					s.Warnings(resp.GetWarnings())
					return s.Println("%s", name)
				}
				awaited = reportWait(api, name, awaited, resp)
				if now := s.Now(); now.Sub(reported) >= moveReport && resp.GetCopied() > 0 {
					s.Info("volume %s: %s copied", name, formatter.Bytes(resp.GetCopied()))
					reported = now
				}
				if err := api.Pause(ctx); err != nil {
					return err
				}
			}
		}),
	}
}

// reportWait returns what a move waits for before it starts, or "". It prints that unless it equals last.
func reportWait(api *conn.Conn, name, last string, resp *controlv1.MoveVolumeResponse) string {
	awaited := strings.Join(resp.GetWarnings(), " and ")
	api.Waiting("%s", cmp.Or(awaited, "volume "+name+" to be moved"))
	if awaited != "" && awaited != last {
		api.Streams().Info("volume %s: waiting for %s", name, awaited)
	}
	return awaited
}
