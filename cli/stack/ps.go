package stack

import (
	"context"
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/dockerapi/filter"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
)

func ps(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "ps",
		Usage:     "list the tasks of a stack",
		ArgsUsage: "STACK",
		Flags:     append(formatter.ServiceTasks.TaskFlags(), conn.StaleFlag(), conn.TimeoutFlag(conn.AnswerTimeout)),
		Before:    oneStack,
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			query, err := formatter.ServiceTasks.Read(c)
			if err != nil {
				return err
			}
			name := c.Args().First()
			found, err := listServices(ctx, api, inStack(name))
			if err != nil {
				return err
			}
			if len(found) == 0 {
				return iostreams.WithHint(fmt.Errorf("nothing found in stack: %s", name), `"ctl stack ls" lists the stacks`)
			}
			for _, v := range found {
				query.Services = append(query.Services, formatter.ID(v.GetService().GetId()))
			}
			tasks, now, err := conn.ListTasks(ctx, api, query, true)
			if err != nil {
				return err
			}
			look := formatter.TaskOptionsFrom(c)
			look.HostPorts = formatter.HostPortsOf(found)
			return formatter.TaskTable(found).Print(s.Out, formatter.OptionsFrom(s, c), formatter.TaskRows(tasks, now, look))
		}),
	}
}

func services(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "services",
		Usage:     "list the services of a stack",
		ArgsUsage: "STACK",
		Flags:     append(formatter.Services.ListFlags(), conn.StaleFlag(), conn.TimeoutFlag(conn.AnswerTimeout)),
		Before:    oneStack,
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			query, err := formatter.Services.Read(c)
			if err != nil {
				return err
			}
			// The managers return services with any of the labels, so ctl applies the other ones.
			name, labels := c.Args().First(), query.GetLabels()
			query.Labels = inStack(name).GetLabels()
			found, err := listServices(ctx, api, query)
			if err != nil {
				return err
			}
			if len(found) == 0 && len(c.StringSlice("filter")) == 0 {
				s.Info("nothing found in stack: %s", name) // no error, as in Docker
				return nil
			}
			var rows []formatter.Row
			for _, v := range found {
				if filter.HasLabels(v.GetService().GetSpec().GetLabels(), labels) {
					rows = append(rows, formatter.ServiceRow(v))
				}
			}
			return formatter.ServiceTable.Print(s.Out, formatter.OptionsFrom(s, c), rows)
		}),
	}
}
