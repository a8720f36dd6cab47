package secret

import (
	"context"
	"maps"

	"github.com/containerd/errdefs"
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
)

// updateTries limits how often an update is repeated after a conflicting change.
const updateTries = 10

func (n noun) updateCommand(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "update",
		Usage:     "change the labels of a " + n.name,
		ArgsUsage: n.object,
		Flags: []cli.Flag{
			&cli.StringSliceFlag{Name: "label-add", KeepSpace: true, Usage: "add or change the label `KEY=VALUE`"},
			&cli.StringSliceFlag{Name: "label-rm", KeepSpace: true, Usage: "remove the label `KEY`"},
			conn.TimeoutFlag(conn.AnswerTimeout),
		},
		Before: func(c *cli.Context) error {
			if err := objects.One(n.name, n.listHint())(c); err != nil {
				return err
			}
			if !c.IsSet("label-add") && !c.IsSet("label-rm") {
				return iostreams.WithHint(iostreams.UsageError("%s: nothing to change", iostreams.CommandPath(c.Command.HelpName)),
					`"ctl `+n.name+` rotate" replaces the data`)
			}
			_, err := labels(c, "label-add")
			return err
		},
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			ref := c.Args().First()
			if err := n.updateLabels(ctx, c, api, ref); err != nil {
				return err
			}
			return s.Println("%s", ref)
		}),
	}
}

// updateLabels changes the present labels. After a conflicting change, it reads them again.
func (n noun) updateLabels(ctx context.Context, c *cli.Context, api *conn.Conn, ref string) error {
	add, err := labels(c, "label-add")
	if err != nil {
		return err
	}
	for try := 1; ; try++ {
		v, err := n.get(ctx, api, ref)
		if err != nil {
			return err
		}
		next := make(map[string]string)
		maps.Copy(next, v.file.GetSpec().GetLabels())
		for _, key := range c.StringSlice("label-rm") {
			delete(next, key)
		}
		maps.Copy(next, add)
		api.Waiting("%s %s to be changed", n.name, ref)
		if err = n.update(ctx, api, v.file, next); try == updateTries || !errdefs.IsConflict(err) && !errdefs.IsAborted(err) {
			return err
		}
	}
}
