package team

import (
	"context"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/natural"
	"github.com/skep-project/skep/internal/teamspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

var table = formatter.Table{
	Columns: []formatter.Column{
		{Field: "ID", Header: "ID"}, {Field: "Name", Header: "NAME"}, {Field: "Stacks", Header: "STACKS"},
		{Field: "Tasks", Header: "TASKS"}, {Field: "Memory", Header: "MEMORY"}, {Field: "CPUs", Header: "CPUS"},
		{Field: "Objects", Header: "OBJECTS"}, {Field: "Files", Header: "FILES"}, {Field: "Ports", Header: "PORTS"},
	},
	Default: []formatter.Cell{
		{Text: "{{.Name}}"},
		{Text: "{{.Stacks}}", MinWidth: 12},
		{Text: "{{.Tasks}}"},
		{Text: "{{.Memory}}"},
		{Text: "{{.CPUs}}"},
		{Text: "{{.Objects}}", DropOrder: 2},
		{Text: "{{.Files}}", DropOrder: 1},
		{Text: "{{.Ports}}", DropOrder: 3},
	},
	Quiet: "ID",
}

func ls(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:    "ls",
		Aliases: []string{"list"},
		Usage:   "list the teams, with their use and their limits",
		Flags:   append(formatter.ListFlags(), conn.StaleFlag(), conn.TimeoutFlag(conn.AnswerTimeout)),
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			teams, err := conn.ListTeams(ctx, api)
			if err != nil {
				return err
			}
			slices.SortFunc(teams, func(a, b *controlv1.TeamView) int {
				return natural.Compare(a.GetTeam().GetSpec().GetName(), b.GetTeam().GetSpec().GetName())
			})
			rows := make([]formatter.Row, 0, len(teams))
			for _, v := range teams {
				rows = append(rows, newRow(v))
			}
			return table.Print(s.Out, formatter.OptionsFrom(s, c), rows)
		}),
	}
}

func newRow(v *controlv1.TeamView) formatter.Row {
	t := v.GetTeam()
	row := formatter.Row{"ID": formatter.ID(t.GetId()), "Name": t.GetSpec().GetName(), "Stacks": strings.Join(t.GetSpec().GetStacks(), ",")}
	for _, l := range teamspec.Limits {
		row[limits[l.Flag].field] = useAndLimit(v, l, "/")
	}
	return row
}

func useAndLimit(v *controlv1.TeamView, l teamspec.Limit, between string) string {
	return l.Format(l.Of(v.GetUse())) + between + l.Format(l.Of(v.GetTeam().GetSpec().GetLimits()))
}
