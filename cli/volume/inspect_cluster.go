package volume

import (
	"strconv"
	"strings"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/internal/volumespec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// clusterObject has the fields of Docker's ClusterVolume up to Info, and Skep's after it.
type clusterObject struct {
	ID            string
	Spec          clusterSettings
	PublishStatus []publishStatus `json:",omitempty"`
	Info          *clusterInfo    `json:",omitempty"`
	State         string
	Next          string `json:",omitempty"`
}

type clusterSettings struct {
	AccessMode struct {
		Scope       string
		MountVolume struct {
			FsType     string   `json:",omitempty"`
			MountFlags []string `json:",omitempty"`
		}
	}
	AccessibilityRequirements struct{ Requisite []topology } `json:",omitzero"`
	CapacityRange             struct{ RequiredBytes, LimitBytes int64 }
	Secrets                   []secretReference `json:",omitempty"`
	Failover                  bool
}

type topology struct{ Segments map[string]string }

type secretReference struct{ Key, Secret string }

type publishStatus struct {
	NodeID string
	// State is "attaching", "attached" or "detaching".
	State string
	Node  string
	Lost  bool
	Tasks []string `json:",omitempty"`
}

type clusterInfo struct {
	CapacityBytes      int64
	VolumeContext      map[string]string `json:",omitempty"`
	VolumeID           string
	AccessibleTopology []topology `json:",omitempty"`
}

func newClusterObject(view *controlv1.ClusterVolumeView) object {
	v, settings := view.GetVolume(), view.GetVolume().GetSpec()
	cluster := &clusterObject{ID: idOf(view), Spec: newClusterSettings(v), PublishStatus: newPublishStatus(view), State: view.GetState(), Next: view.GetNext()}
	if i := v.GetInfo(); i != nil {
		cluster.Info = &clusterInfo{i.GetCapacityBytes(), i.GetContext(), i.GetHandle(), newTopologies(i.GetTopology())}
	}
	out := object{
		CreatedAt: formatter.Time(v.GetMeta().GetCreatedAt()), Driver: settings.GetDriver(), Labels: settings.GetLabels(), Name: settings.GetName(),
		Options: settings.GetOptions(), Scope: clusterScope, Services: view.GetServices(), Fault: view.GetObstacle(), ClusterVolume: cluster,
	}
	if on := cluster.PublishStatus; len(on) == 1 {
		out.Node, out.NodeID = on[0].Node, on[0].NodeID
	}
	return out
}

func newClusterSettings(v *modelv1.ClusterVolume) clusterSettings {
	settings := v.GetSpec()
	out := clusterSettings{Failover: settings.GetFailover()}
	out.AccessMode.Scope = scopeName(v)
	out.AccessMode.MountVolume.FsType = settings.GetAccess().GetFsType()
	out.AccessMode.MountVolume.MountFlags = settings.GetAccess().GetMountOptions()
	out.AccessibilityRequirements.Requisite = newTopologies(settings.GetRequiredTopology())
	out.CapacityRange.RequiredBytes, out.CapacityRange.LimitBytes = settings.GetRequiredBytes(), settings.GetLimitBytes()
	for _, s := range settings.GetSecrets() {
		out.Secrets = append(out.Secrets, secretReference{s.GetKey(), s.GetName()})
	}
	return out
}

func newPublishStatus(view *controlv1.ClusterVolumeView) (out []publishStatus) {
	for i, a := range view.GetVolume().GetAttachments() {
		status := publishStatus{NodeID: formatter.ID(a.GetNode()), State: strings.ToLower(strings.TrimPrefix(a.GetState().String(), "VOLUME_ATTACHMENT_STATE_"))}
		if holders := view.GetHolders(); i < len(holders) {
			status.Node, status.Lost, status.Tasks = holders[i].GetNodeName(), holders[i].GetLost(), holders[i].GetTasks()
		}
		out = append(out, status)
	}
	return out
}

func newTopologies(all []*modelv1.Topology) (out []topology) {
	for _, t := range all {
		out = append(out, topology{t.GetSegments()})
	}
	return out
}

func scopeName(v *modelv1.ClusterVolume) string {
	if volumespec.IsSingle(v) {
		return "single"
	}
	return "multi"
}

// topologyTexts formats topologies as --topology-required accepts them.
func topologyTexts(all []*modelv1.Topology) (out []string) {
	for _, t := range all {
		out = append(out, strings.Join(formatter.Labels(t.GetSegments()), ","))
	}
	return out
}

// secretTexts formats secrets as --secret accepts them.
func secretTexts(all []*modelv1.VolumeSecret) (out []string) {
	for _, s := range all {
		out = append(out, s.GetKey()+":"+s.GetName())
	}
	return out
}

func prettyCluster(view *controlv1.ClusterVolumeView) *formatter.Details {
	v, settings, d := view.GetVolume(), view.GetVolume().GetSpec(), &formatter.Details{}
	d.Field("Name", settings.GetName())
	d.Field("ID", idOf(view))
	d.Field("Driver", settings.GetDriver())
	d.Field("State", view.GetState())
	d.Field("Node", strings.Join(formatter.VolumeNodes(view), ", "))
	d.Field("Held by", strings.Join(formatter.VolumeTasks(view), ", "))
	d.Field("Fault", view.GetObstacle())
	d.Field("Next", view.GetNext())
	d.Items("Services", view.GetServices())
	d.Field("Scope", scopeName(v))
	d.Field("Failover", strconv.FormatBool(settings.GetFailover()))
	d.Field("Capacity", formatter.VolumeCapacity(view))
	if n := settings.GetRequiredBytes(); n > 0 {
		d.Field("Required", formatter.Bytes(n))
	}
	if n := settings.GetLimitBytes(); n > 0 {
		d.Field("Limit", formatter.Bytes(n))
	}
	d.Field("Handle", v.GetInfo().GetHandle())
	d.Field("File system", settings.GetAccess().GetFsType())
	d.Items("Mount options", settings.GetAccess().GetMountOptions())
	d.Items("Topology", topologyTexts(v.GetInfo().GetTopology()))
	d.Items("Secrets", secretTexts(settings.GetSecrets()))
	d.Items("Options", formatter.Labels(settings.GetOptions()))
	d.Items("Labels", formatter.Labels(settings.GetLabels()))
	d.Field("Created at", formatter.FormatTime(v.GetMeta().GetCreatedAt()))
	return d
}
