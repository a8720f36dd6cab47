// Package top implements "ctl top", which lists the processes of a task on any node.
//
// It owns the columns, which are those of "docker top".
package top

import (
	"context"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/dockerapi/ps"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// Command returns "ctl top".
func Command(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:        "top",
		Usage:       "list the processes of a running task",
		ArgsUsage:   "TASK",
		Description: "TASK is SERVICE.SLOT, such as web.1, the id of a task, or a service with one running task. The process and user ids are those of its node.",
		Flags: []cli.Flag{
			formatter.TableFormatFlag(),
			conn.TimeoutFlag(conn.AnswerTimeout),
		},
		Before: func(c *cli.Context) error {
			if c.NArg() != 1 {
				return iostreams.WithHint(iostreams.UsageError("top: want one task, got %d arguments", c.NArg()), "options of ps are not supported; use --format")
			}
			return nil
		},
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			api.Waiting("the node of the task")
			resp, err := conn.Read(ctx, api, controlv1.ControlClient.ListProcesses, &controlv1.ListProcessesRequest{Ref: c.Args().First()})
			if err != nil {
				return err
			}
			rows := make([]formatter.Row, 0, len(resp.GetProcesses()))
			for _, p := range resp.GetProcesses() {
				rows = append(rows, row(p, s.Now()))
			}
			return table.Print(s.Out, formatter.OptionsFrom(s, c), rows)
		}),
	}
}

var table = formatter.Table{
	Columns: []formatter.Column{
		{Field: "UID", Header: "UID"}, {Field: "PID", Header: "PID"}, {Field: "PPID", Header: "PPID"}, {Field: "C", Header: "C"},
		{Field: "STime", Header: "STIME"}, {Field: "TTY", Header: "TTY"}, {Field: "Time", Header: "TIME"}, {Field: "CMD", Header: "CMD"},
	},
	Default: []formatter.Cell{
		{Text: "{{.UID}}"}, {Text: "{{.PID}}"}, {Text: "{{.PPID}}"}, {Text: "{{.C}}"}, {Text: "{{.STime}}"}, {Text: "{{.TTY}}"}, {Text: "{{.Time}}"}, {Text: "{{.CMD}}", MinWidth: 20},
	},
	Quiet: "PID",
}

func row(p *controlv1.ProcessInfo, now time.Time) formatter.Row {
	c := ps.ColumnsOf(p, now)
	return formatter.Row{"UID": c.UID, "PID": c.PID, "PPID": c.PPID, "C": c.C, "STime": c.STime, "TTY": c.TTY, "Time": c.Time, "CMD": c.CMD}
}
