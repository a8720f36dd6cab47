package view

import (
	"slices"
	"strings"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// volumePlace returns the state of a cluster volume with its nodes and holders: "attached on w04, held by db.1".
func volumePlace(v *controlv1.ClusterVolumeView) string {
	text := v.GetState()
	if nodes := formatter.VolumeNodes(v); len(nodes) > 0 {
		text += " on " + summary.List(nodes)
	}
	if tasks := formatter.VolumeTasks(v); len(tasks) > 0 {
		text += ", held by " + summary.List(tasks)
	}
	return text
}

// volumeAdvice returns what a cluster volume waits for, and the step that frees it.
func volumeAdvice(v *controlv1.ClusterVolumeView) string {
	if v.GetNext() == "" {
		return v.GetObstacle()
	}
	return strings.TrimPrefix(v.GetObstacle()+"; next: "+v.GetNext(), "; ")
}

// attachments returns the rows for the cluster volumes of a service or node.
func attachments(volumes []*controlv1.ClusterVolumeView) []setting {
	return volumeRows("Attachment", volumes)
}

// volumeRows returns a row for each cluster volume. Those with an obstacle come first.
func volumeRows(title string, volumes []*controlv1.ClusterVolumeView) []setting {
	var waiting, others []setting
	for _, v := range volumes {
		row := setting{title, v.GetVolume().GetSpec().GetName() + ": " + volumePlace(v), volumeAdvice(v)}
		if v.GetObstacle() != "" {
			waiting = append(waiting, row)
		} else {
			others = append(others, row)
		}
	}
	return append(waiting, others...)
}

func mountedBy(svc *state.Service, volumes []*controlv1.ClusterVolumeView) []*controlv1.ClusterVolumeView {
	return state.Where(volumes, func(v *controlv1.ClusterVolumeView) bool { return slices.Contains(v.GetServices(), svc.Name) })
}

func clusterVolumes(stack *state.Stack, d Details) (items []item) {
	for _, v := range d.ClusterVolumes {
		if users := usersIn(stack, v.GetServices()); len(users) > 0 {
			note := strings.Trim(formatter.VolumeCapacity(v)+" "+volumePlace(v)+"; "+volumeAdvice(v), "; ")
			items = append(items, item{Name: v.GetVolume().GetSpec().GetName(), Kind: "Cluster volume", Note: note, Users: summary.List(users)})
		}
	}
	return items
}

// nodePlugins returns a row for each CSI driver of a node.
func nodePlugins(n *state.Node) (all []setting) {
	for _, p := range n.GetNode().GetDescription().GetCsiNodes() {
		all = append(all, setting{"CSI driver", p.GetDriver(), p.GetFault()})
	}
	return all
}
