package stack

import (
	"context"
	"maps"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/natural"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

var table = formatter.Table{
	Columns: []formatter.Column{{Field: "Name", Header: "NAME"}, {Field: "Services", Header: "SERVICES"}},
	Default: []formatter.Cell{{Text: "{{.Name}}", MinWidth: 12}, {Text: "{{.Services}}"}},
	Quiet:   "Name",
}

func ls(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:    "ls",
		Aliases: []string{"list"},
		Usage:   "list the stacks",
		Flags:   append(formatter.ListFlags(), conn.StaleFlag(), conn.TimeoutFlag(conn.AnswerTimeout)),
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			found, err := listServices(ctx, api, &controlv1.Filter{Labels: []string{clusterspec.StackLabel}})
			if err != nil {
				return err
			}
			return table.Print(s.Out, formatter.OptionsFrom(s, c), rows(found))
		}),
	}
}

// rows returns a row for each stack with its number of services.
func rows(services []*controlv1.ServiceView) []formatter.Row {
	count := make(map[string]int)
	for _, v := range services {
		count[v.GetService().GetSpec().GetLabels()[clusterspec.StackLabel]]++
	}
	var out []formatter.Row
	for _, name := range slices.SortedFunc(maps.Keys(count), natural.Compare) {
		out = append(out, formatter.Row{"Name": name, "Services": count[name]})
	}
	return out
}
