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
	"github.com/skep-project/skep/internal/natural"
	"github.com/skep-project/skep/internal/shell"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

var table = formatter.Table{
	Columns: []formatter.Column{
		{Field: "Driver", Header: "DRIVER"}, {Field: "Name", Header: "VOLUME NAME"}, {Field: "Node", Header: "NODE"}, {Field: "Pinned", Header: "PINNED"},
		{Field: "Services", Header: "SERVICES"}, {Field: "Size", Header: "SIZE"}, {Field: "Mountpoint", Header: "MOUNTPOINT"}, {Field: "Scope", Header: "SCOPE"},
		{Field: "Labels", Header: "LABELS"}, {Field: "Fault", Header: "FAULT"}, {Field: "Ref", Header: "VOLUME"}, {Field: "Backup", Header: "BACKUP"},
		{Field: "Data", Header: "DATA"}, {Field: "RestoredFrom", Header: "RESTORED FROM"}, {Field: "KeptFrom", Header: "KEPT FROM"}, {Field: "Expires", Header: "EXPIRES"},
		{Field: "State", Header: "STATE"}, {Field: "Tasks", Header: "HELD BY"}, {Field: "Next", Header: "NEXT STEP"},
	},
	Default: []formatter.Cell{
		{Text: "{{.Driver}}", DropOrder: 1}, {Text: "{{.Name}}", MinWidth: 12}, {Text: "{{.Node}}"}, {Text: "{{.Pinned}}", DropOrder: 7}, {Text: "{{.Services}}", DropOrder: 3},
		{Text: "{{.Backup}}", DropOrder: 4},
		{Text: "{{.State}}", OnlyWith: "State"}, {Text: "{{.Tasks}}", OnlyWith: "Tasks", MinWidth: 12}, {Text: "{{.Next}}", OnlyWith: "Next", DropOrder: 5},
		{Text: "{{.Data}}", OnlyWith: "Data", DropOrder: 2}, {Text: "{{.RestoredFrom}}", OnlyWith: "RestoredFrom", DropOrder: 6},
		{Text: "{{.KeptFrom}}", OnlyWith: "KeptFrom", MinWidth: 12}, {Text: "{{.Expires}}", OnlyWith: "Expires"},
	},
	Quiet: "Ref",
}

func ls(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:    "ls",
		Aliases: []string{"list"},
		Usage:   "list the volumes of all nodes, and the cluster volumes",
		Flags: append(formatter.Volumes.ListFlags(), &cli.BoolFlag{Name: "size", Usage: "also measure how much space the volumes take: field Size of --format"},
			&cli.BoolFlag{Name: "cluster", Usage: "list only the cluster volumes"}, conn.StaleFlag(), conn.TimeoutFlag(conn.TaskTimeout)),
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			filter, err := formatter.Volumes.Read(c)
			if err != nil {
				return err
			}
			selected, err := formatter.Volumes.Selection(c)
			if err != nil {
				return err
			}
			l := listing{api: api, filter: filter, filterTexts: c.StringSlice("filter"), selected: selected, look: formatter.OptionsFrom(s, c), sizes: c.Bool("size")}
			if !c.Bool("cluster") {
				return l.printAll(ctx)
			}
			cluster, err := l.clusterRows(ctx)
			if err != nil {
				return err
			}
			return clusterTable.Print(s.Out, l.look, cluster)
		}),
	}
}

// A listing is one run of "volume ls". The managers apply filter, and ctl applies filterTexts and selected.
type listing struct {
	api         *conn.Conn
	filter      *controlv1.Filter
	filterTexts []string
	selected    func(name string, labels map[string]string) bool
	look        formatter.Options
	sizes       bool
}

// printAll prints the local volumes, and then the cluster volumes. It prints a warning for each fault.
func (l listing) printAll(ctx context.Context) error {
	volumes, err := list(ctx, l.api.Streams(), l.api, l.filter, l.sizes)
	if err != nil {
		return err
	}
	sameName, err := l.countNames(ctx, volumes)
	if err != nil {
		return err
	}
	cluster, err := l.clusterRows(ctx)
	if err != nil && !meansLocal(err) {
		return err
	}
	volumes = slices.DeleteFunc(volumes, func(v *controlv1.VolumeView) bool {
		return !l.selected(v.GetVolume().GetName(), v.GetVolume().GetLabels()) || !passes(driver, len(v.GetServices()) == 0, l.filterTexts)
	})
	for _, v := range volumes {
		if v.GetFault() != "" {
			l.api.Streams().Warn("volume " + ref(v) + ": " + v.GetFault())
		}
	}
	if l.sizes && l.look.Format == "" && !l.look.Quiet {
		l.look.Format = "table {{.Driver}}\t{{.Name}}\t{{.Node}}\t{{.Pinned}}\t{{.Services}}\t{{.Size}}\t{{.Backup}}\t{{.Data}}\t{{.RestoredFrom}}"
		if slices.ContainsFunc(volumes, func(v *controlv1.VolumeView) bool { return v.GetVolume().GetKept() != nil }) {
			l.look.Format += "\t{{.KeptFrom}}\t{{.Expires}}"
		}
	}
	return table.Print(l.api.Streams().Out, l.look, append(rows(volumes, sameName, l.sizes), cluster...))
}

// countNames returns how many volumes have each name, if the output can contain references. It also counts those that a
// filter has left out of local: the name alone can refer to one of them.
func (l listing) countNames(ctx context.Context, local []*controlv1.VolumeView) (map[string]int, error) {
	if !l.look.Quiet && l.look.Format == "" {
		return nil, nil
	}
	byName := &controlv1.Filter{Names: l.filter.GetNames()}
	cluster, err := conn.ListClusterVolumes(ctx, l.api, byName)
	if err != nil && !meansLocal(err) {
		return nil, err
	}
	if len(l.filter.GetNodes())+len(l.filter.GetLabels()) > 0 {
		if local, _, err = conn.ListVolumes(ctx, l.api, byName, false); err != nil {
			return nil, err
		}
	}
	counts := make(map[string]int)
	for _, v := range local {
		counts[v.GetVolume().GetName()]++
	}
	for _, v := range cluster {
		counts[nameOf(v)]++
	}
	return counts, nil
}

// list returns the volumes by name and node. It prints a warning for each node that has not answered.
func list(ctx context.Context, s *iostreams.Streams, api *conn.Conn, filter *controlv1.Filter, sizes bool) ([]*controlv1.VolumeView, error) {
	api.Waiting("the nodes to list their volumes")
	volumes, warnings, err := conn.ListVolumes(ctx, api, filter, sizes)
	if err != nil {
		return nil, err
	}
	for i, text := range warnings {
		warnings[i] = text + "; only its pinned volumes are known"
	}
	s.Warnings(warnings)
	slices.SortStableFunc(volumes, func(a, b *controlv1.VolumeView) int {
		return cmp.Or(natural.Compare(a.GetVolume().GetName(), b.GetVolume().GetName()), natural.Compare(a.GetNodeName(), b.GetNodeName()))
	})
	return volumes, nil
}

// passes reports whether a volume matches the filters that ctl applies itself. One value of each key must
// match.
func passes(driverName string, dangling bool, filters []string) bool {
	matched := make(map[string]bool)
	for _, text := range filters {
		key, value, _ := strings.Cut(strings.ToLower(text), "=")
		key, value = strings.TrimSpace(key), strings.TrimSpace(value)
		switch key {
		case "driver":
			matched[key] = matched[key] || strings.EqualFold(value, driverName)
		case "dangling":
			unused := value == "true" || value == "1"
			matched[key] = matched[key] || unused == dangling
		}
	}
	for _, ok := range matched {
		if !ok {
			return false
		}
	}
	return true
}

// rows returns a row for each local volume. sameName is the result of countNames.
func rows(volumes []*controlv1.VolumeView, sameName map[string]int, sizes bool) []formatter.Row {
	out := make([]formatter.Row, 0, len(volumes))
	for _, view := range volumes {
		v := view.GetVolume()
		row := formatter.Row{
			"Driver": driver, "Name": v.GetName(), "Node": view.GetNodeName(), "Pinned": "", "Services": strings.Join(view.GetServices(), ","), "Size": "N/A",
			"Mountpoint": v.GetPath(), "Scope": scope, "Labels": strings.Join(formatter.Labels(v.GetLabels()), ","), "Fault": view.GetFault(), "Ref": v.GetName(),
			"Backup": formatter.VolumeBackup(view), "State": "", "Tasks": "", "Next": "",
			"Data": formatter.ShortID(v.GetId()), "RestoredFrom": formatter.VolumeOrigin(view), "KeptFrom": keptFrom(v.GetKept()), "Expires": expires(v.GetKept()),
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
