package volume

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/natural"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// clusterTable is the table of "volume ls --cluster".
var clusterTable = formatter.Table{
	Columns: table.Columns,
	Default: []formatter.Cell{
		{Text: "{{.Driver}}", DropOrder: 1}, {Text: "{{.Name}}", MinWidth: 12}, {Text: "{{.Size}}", DropOrder: 2}, {Text: "{{.State}}"}, {Text: "{{.Node}}", MinWidth: 12},
		{Text: "{{.Tasks}}", MinWidth: 12}, {Text: "{{.Next}}", OnlyWith: "Next", DropOrder: 3},
	},
	Quiet: table.Quiet,
}

// clusterRows returns the rows of the cluster volumes, by name. It prints a warning for each obstacle.
func (l listing) clusterRows(ctx context.Context) ([]formatter.Row, error) {
	volumes, err := conn.ListClusterVolumes(ctx, l.api, l.filter)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(volumes, func(a, b *controlv1.ClusterVolumeView) int { return natural.Compare(nameOf(a), nameOf(b)) })
	var out []formatter.Row
	for _, v := range volumes {
		// A cluster volume is never dangling, because scripts delete what that filter lists.
		if settings := v.GetVolume().GetSpec(); !l.selected(settings.GetName(), settings.GetLabels()) || !passes(settings.GetDriver(), false, l.filterTexts) {
			continue
		}
		if v.GetObstacle() != "" {
			l.api.Streams().Warn(describeObstacle(v))
		}
		out = append(out, clusterRow(v))
	}
	return out, nil
}

func clusterRow(v *controlv1.ClusterVolumeView) formatter.Row {
	settings := v.GetVolume().GetSpec()
	return formatter.Row{
		"Driver": settings.GetDriver(), "Name": settings.GetName(), "Ref": settings.GetName(), "Scope": clusterScope, "State": v.GetState(),
		"Node": strings.Join(formatter.VolumeNodes(v), ","), "Tasks": strings.Join(formatter.VolumeTasks(v), ","), "Services": strings.Join(v.GetServices(), ","),
		"Size": cmp.Or(formatter.VolumeCapacity(v), "N/A"), "Labels": strings.Join(formatter.Labels(settings.GetLabels()), ","),
		"Fault": v.GetObstacle(), "Next": v.GetNext(), "Pinned": "", "Mountpoint": "", "Backup": "", "Data": "", "RestoredFrom": "", "KeptFrom": "", "Expires": "",
	}
}
