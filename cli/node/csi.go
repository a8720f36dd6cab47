package node

import (
	"strconv"
	"strings"

	"github.com/skep-project/skep/cli/formatter"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// csiInfo is the node plugin of a CSI driver. The fields before Fault are Docker's.
type csiInfo struct {
	PluginName         string
	NodeID             string
	MaxVolumesPerNode  int64       `json:",omitempty"`
	AccessibleTopology csiTopology `json:",omitzero"`
	Fault              string      `json:",omitempty"`
}

type csiTopology struct{ Segments map[string]string }

func newCSIInfo(d *modelv1.NodeDescription) (out []csiInfo) {
	for _, p := range d.GetCsiNodes() {
		out = append(out, csiInfo{p.GetDriver(), p.GetNodeId(), p.GetMaxVolumes(), csiTopology{p.GetTopology()}, p.GetFault()})
	}
	return out
}

func prettyCSI(det *formatter.Details, d *modelv1.NodeDescription) {
	for _, p := range d.GetCsiNodes() {
		det.Block("CSI Driver", func(details *formatter.Details) {
			details.Field("Name", p.GetDriver())
			details.Field("Node ID", p.GetNodeId())
			if n := p.GetMaxVolumes(); n > 0 {
				details.Field("Max Volumes", strconv.FormatInt(n, 10))
			}
			details.Field("Topology", strings.Join(formatter.Labels(p.GetTopology()), ","))
			details.Field("Fault", p.GetFault())
		})
	}
}
