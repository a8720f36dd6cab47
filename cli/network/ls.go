package network

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/natural"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var table = formatter.Table{
	Columns: []formatter.Column{
		{Field: "ID", Header: "NETWORK ID"}, {Field: "Name", Header: "NAME"}, {Field: "Driver", Header: "DRIVER"}, {Field: "Scope", Header: "SCOPE"},
		{Field: "Subnets", Header: "SUBNETS"}, {Field: "IPv4", Header: "IPV4"}, {Field: "IPv6", Header: "IPV6"}, {Field: "Internal", Header: "INTERNAL"},
		{Field: "Isolated", Header: "ISOLATED"}, {Field: "Labels", Header: "LABELS"}, {Field: "CreatedAt", Header: "CREATED AT"},
	},
	Default: []formatter.Cell{
		{Text: "{{.ID}}", DropOrder: 3}, {Text: "{{.Name}}", MinWidth: 12}, {Text: "{{.Driver}}", DropOrder: 1}, {Text: "{{.Scope}}", DropOrder: 2},
	},
	Quiet: "ID",
}

func ls(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:    "ls",
		Aliases: []string{"list"},
		Usage:   "list the networks",
		Flags: append(formatter.Networks.ListFlags(), &cli.BoolFlag{Name: "no-trunc", Usage: "do not truncate ids"},
			conn.StaleFlag(), conn.TimeoutFlag(conn.AnswerTimeout)),
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			filter, err := formatter.Networks.Read(c)
			if err != nil {
				return err
			}
			selected, err := formatter.Networks.Selection(c)
			if err != nil {
				return err
			}
			networks, err := conn.ListNetworks(ctx, api, filter)
			if err != nil {
				return err
			}
			// A network that is being removed has no name, so a script may create the next
			// one.
			networks = slices.DeleteFunc(networks, func(n *modelv1.Network) bool {
				return n.GetRemoving() || !selected(n.GetSpec().GetName(), n.GetSpec().GetLabels()) || !passes(c.StringSlice("filter"))
			})
			return table.Print(s.Out, formatter.OptionsFrom(s, c), rows(networks, c.Bool("no-trunc")))
		}),
	}
}

// passes reports whether a network matches the filters by properties that all networks share.
// One value of each key must match.
func passes(filters []string) bool {
	matched := make(map[string]bool)
	for _, text := range filters {
		key, value, _ := strings.Cut(strings.ToLower(text), "=")
		key = strings.TrimSpace(key)
		if want := map[string]string{"driver": driver, "scope": scope, "type": "custom"}[key]; want != "" {
			matched[key] = matched[key] || strings.TrimSpace(value) == want
		}
	}
	for _, ok := range matched {
		if !ok {
			return false
		}
	}
	return true
}

// compare orders networks by name, and those with the same name by id.
func compare(a, b *modelv1.Network) int {
	return cmp.Or(natural.Compare(a.GetSpec().GetName(), b.GetSpec().GetName()), slices.Compare(a.GetId(), b.GetId()))
}

func rows(networks []*modelv1.Network, whole bool) []formatter.Row {
	slices.SortFunc(networks, compare)
	out := make([]formatter.Row, 0, len(networks))
	for _, n := range networks {
		spec, id := n.GetSpec(), formatter.ID(n.GetId())
		if !whole {
			id = formatter.Short(id)
		}
		out = append(out, formatter.Row{
			"ID": id, "Name": spec.GetName(), "Driver": driver, "Scope": scope, "Subnets": strings.Join(n.GetSubnets(), ","),
			"IPv4": "true", "IPv6": strconv.FormatBool(spec.GetIpv6()), "Internal": strconv.FormatBool(spec.GetInternal()), "Isolated": strconv.FormatBool(spec.GetIsolated()),
			"Labels": strings.Join(formatter.Labels(spec.GetLabels()), ","), "CreatedAt": formatter.FormatTime(n.GetMeta().GetCreatedAt()),
		})
	}
	return out
}
