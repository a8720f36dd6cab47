package service

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rollout"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func ps(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "ps",
		Usage:     "list the tasks of services",
		ArgsUsage: "SERVICE...",
		Flags:     append(formatter.ServiceTasks.TaskFlags(), conn.StaleFlag(), conn.TimeoutFlag(conn.AnswerTimeout)),
		Before:    requireService,
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			filter, err := formatter.ServiceTasks.Read(c)
			if err != nil {
				return err
			}
			var found []*controlv1.ServiceView
			missing := conn.Each(ctx, c.Args().Slice(), func(ctx context.Context, ref string) error {
				v, err := get(ctx, api, ref)
				if err == nil {
					found, filter.Services = append(found, v), append(filter.Services, idOf(v))
				}
				return err
			})
			if len(filter.Services) == 0 {
				return missing
			}
			tasks, now, err := conn.ListTasks(ctx, api, filter, true)
			if err != nil {
				return err
			}
			look := formatter.TaskOptionsFrom(c)
			look.HostPorts = formatter.HostPortsOf(found)
			if err := formatter.TaskTable(found).Print(s.Out, formatter.OptionsFrom(s, c), formatter.TaskRows(tasks, now, look)); err != nil {
				return err
			}
			for _, v := range found {
				printNotes(s, v)
			}
			return missing
		}),
	}
}

// printNotes reports what a service waits for, if its tasks do not show it.
func printNotes(s *iostreams.Streams, v *controlv1.ServiceView) {
	name := v.GetService().GetSpec().GetName()
	if text := v.GetService().GetRefusal(); text != "" {
		s.Info("service %s: %s", name, text)
	}
	if rollout.Of(v.GetService()).AwaitsPromotion {
		s.Info("service %s: its canaries wait for: ctl service promote %s", name, name)
	}
}
