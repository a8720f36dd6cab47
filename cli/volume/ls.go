package volume

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/shell"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

var table = formatter.Table{
	Columns: []formatter.Column{
		{Field: "Driver", Header: "DRIVER"}, {Field: "Name", Header: "VOLUME NAME"}, {Field: "Node", Header: "NODE"}, {Field: "Pinned", Header: "PINNED"},
		{Field: "Services", Header: "SERVICES"}, {Field: "Size", Header: "SIZE"}, {Field: "Mountpoint", Header: "MOUNTPOINT"}, {Field: "Scope", Header: "SCOPE"},
		{Field: "Labels", Header: "LABELS"}, {Field: "Fault", Header: "FAULT"}, {Field: "Ref", Header: "VOLUME"}, {Field: "Backup", Header: "BACKUP"},
	},
	Default: []formatter.Cell{
		{Text: "{{.Driver}}", DropOrder: 1}, {Text: "{{.Name}}", MinWidth: 12}, {Text: "{{.Node}}"}, {Text: "{{.Pinned}}", DropOrder: 2}, {Text: "{{.Services}}", DropOrder: 3},
		{Text: "{{.Backup}}", DropOrder: 4},
	},
	Quiet: "Ref",
}

func ls(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:    "ls",
		Aliases: []string{"list"},
		Usage:   "list the volumes of all nodes",
		Flags: append(formatter.Volumes.ListFlags(), &cli.BoolFlag{Name: "size", Usage: "also measure how much space the volumes take: field Size of --format"},
			conn.StaleFlag(), conn.TimeoutFlag(conn.TaskTimeout)),
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			filter, err := formatter.Volumes.Read(c)
			if err != nil {
				return err
			}
			selected, err := formatter.Volumes.Selection(c)
			if err != nil {
				return err
			}
			volumes, err := list(ctx, s, api, filter, c.Bool("size"))
			if err != nil {
				return err
			}
			look, all := formatter.OptionsFrom(s, c), slices.Clone(volumes)
			if printsRefs := look.Quiet || look.Format != ""; printsRefs && len(filter.GetNodes())+len(filter.GetLabels()) > 0 {
				if all, _, err = conn.ListVolumes(ctx, api, &controlv1.Filter{Names: filter.GetNames()}, false); err != nil {
					return err
				}
			}
			volumes = slices.DeleteFunc(volumes, func(v *controlv1.VolumeView) bool {
				return !selected(v.GetVolume().GetName(), v.GetVolume().GetLabels()) || !passes(v, c.StringSlice("filter"))
			})
			if c.Bool("size") && look.Format == "" && !look.Quiet {
				look.Format = "table {{.Driver}}\t{{.Name}}\t{{.Node}}\t{{.Pinned}}\t{{.Services}}\t{{.Size}}\t{{.Backup}}"
			}
			return table.Print(s.Out, look, rows(volumes, all, c.Bool("size")))
		}),
	}
}

// list returns the volumes by name and node. It prints a warning for each node that has not answered.
func list(ctx context.Context, s *iostreams.Streams, api *conn.Conn, filter *controlv1.Filter, sizes bool) ([]*controlv1.VolumeView, error) {
	api.Waiting("the nodes to list their volumes")
	volumes, warnings, err := conn.ListVolumes(ctx, api, filter, sizes)
	if err != nil {
		return nil, explainOldManager(err)
	}
	for i, text := range warnings {
		warnings[i] = text + "; only its pinned volumes are known"
	}
	s.Warnings(warnings)
	slices.SortStableFunc(volumes, func(a, b *controlv1.VolumeView) int {
		return cmp.Or(formatter.CompareNatural(a.GetVolume().GetName(), b.GetVolume().GetName()), formatter.CompareNatural(a.GetNodeName(), b.GetNodeName()))
	})
	return volumes, nil
}

// passes reports whether a volume matches the filters that ctl applies itself. One value of each key must
// match.
func passes(v *controlv1.VolumeView, filters []string) bool {
	matched := make(map[string]bool)
	for _, text := range filters {
		key, value, _ := strings.Cut(strings.ToLower(text), "=")
		key, value = strings.TrimSpace(key), strings.TrimSpace(value)
		switch key {
		case "driver":
			matched[key] = matched[key] || value == driver
		case "dangling":
			unused := value == "true" || value == "1"
			matched[key] = matched[key] || unused == (len(v.GetServices()) == 0)
		}
	}
	for _, ok := range matched {
		if !ok {
			return false
		}
	}
	return true
}

// rows returns a row for each of volumes. all also has those that a filter has left out: the name alone can refer to one of them.
func rows(volumes, all []*controlv1.VolumeView, sizes bool) []formatter.Row {
	sameName := make(map[string]int)
	for _, v := range all {
		sameName[v.GetVolume().GetName()]++
	}
	out := make([]formatter.Row, 0, len(volumes))
	for _, view := range volumes {
		v := view.GetVolume()
		row := formatter.Row{
			"Driver": driver, "Name": v.GetName(), "Node": view.GetNodeName(), "Pinned": "", "Services": strings.Join(view.GetServices(), ","), "Size": "N/A",
			"Mountpoint": v.GetPath(), "Scope": scope, "Labels": strings.Join(formatter.Labels(v.GetLabels()), ","), "Fault": view.GetFault(), "Ref": v.GetName(),
			"Backup": formatter.VolumeBackup(view),
		}
		if view.GetPinned() {
			row["Pinned"] = "yes"
		}
		if sizes && v.GetPath() != "" {
			row["Size"] = formatter.Bytes(v.GetSize())
		}
		if sameName[v.GetName()] > 1 {
			row["Ref"] = ref(view)
		}
		out = append(out, row)
	}
	return out
}

// ref returns the name by which commands find a volume, whatever other nodes have.
func ref(v *controlv1.VolumeView) string {
	return shell.NodeRef(v.GetNodeName(), formatter.ID(v.GetNode())) + "/" + v.GetVolume().GetName()
}
