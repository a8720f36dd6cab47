package volume

import (
	"context"
	"strconv"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// object is a volume as inspect prints it. The fields up to Scope are Docker's. Fields are added but never
// removed.
type object struct {
	CreatedAt  *time.Time
	Driver     string
	Labels     map[string]string
	Mountpoint string
	Name       string
	Options    map[string]string
	Scope      string
	Node       string
	NodeID     string
	Pinned     bool
	Services   []string     `json:",omitempty"`
	Fault      string       `json:",omitempty"`
	Backup     *backupState `json:",omitempty"`
	// Data is the id of the data of a volume that is pinned, or has been.
	Data         string    `json:",omitempty"`
	RestoredFrom *origin   `json:",omitempty"`
	Kept         *keptCopy `json:",omitempty"`

	ClusterVolume *clusterObject `json:",omitempty"`
}

type origin struct {
	Backup string
	Time   *time.Time
}

func newOrigin(o *modelv1.VolumeOrigin) *origin {
	if o == nil {
		return nil
	}
	return &origin{Backup: o.GetBackup(), Time: formatter.Time(o.GetTime())}
}

type backupState struct {
	Job string `json:",omitempty"`
	// Age is in nanoseconds. It is absent before the first backup.
	Age     *int64 `json:",omitempty"`
	Overdue bool
}

func newBackupState(b *controlv1.VolumeBackup) *backupState {
	if b == nil {
		return nil
	}
	return &backupState{Job: b.GetJob(), Age: b.Age, Overdue: b.GetOverdue()}
}

func newObject(view *controlv1.VolumeView) object {
	v := view.GetVolume()
	return object{
		CreatedAt: formatter.Time(v.GetCreatedAt()), Driver: driver, Labels: v.GetLabels(), Mountpoint: v.GetPath(), Name: v.GetName(), Options: v.GetOptions(), Scope: scope,
		Node: view.GetNodeName(), NodeID: formatter.ID(view.GetNode()), Pinned: view.GetPinned(), Services: view.GetServices(), Fault: view.GetFault(),
		Backup: newBackupState(view.GetBackup()), Data: formatter.ID(v.GetId()), RestoredFrom: newOrigin(v.GetOrigin()), Kept: newKeptCopy(v.GetKept()),
	}
}

// An anyVolume is a local volume or a cluster volume. The other field is nil.
type anyVolume struct {
	local   *controlv1.VolumeView
	cluster *controlv1.ClusterVolumeView
}

func (v anyVolume) object() any {
	if v.cluster != nil {
		return newClusterObject(v.cluster)
	}
	return newObject(v.local)
}

func (v anyVolume) pretty() *formatter.Details {
	if v.cluster != nil {
		return prettyCluster(v.cluster)
	}
	return pretty(v.local)
}

func inspect(s *iostreams.Streams) *cli.Command {
	return objects.Inspect[anyVolume]{
		Usage: "show details of volumes", ArgsUsage: "VOLUME|NODE/VOLUME...", Before: requireVolume,
		Pretty: anyVolume.pretty, Object: anyVolume.object, GetAll: getAll,
	}.Command(s)
}

// getAll prefers cluster volumes. It reads the volumes at the same time, because each read of a local one waits for nodes.
func getAll(ctx context.Context, api *conn.Conn, refs []string) (views []conn.Result[anyVolume]) {
	var cluster []*controlv1.GetClusterVolumeRequest
	for _, ref := range refs {
		cluster = append(cluster, &controlv1.GetClusterVolumeRequest{Ref: ref})
	}
	var local []*controlv1.GetVolumeRequest
	var places []int // of local in refs
	for i, r := range conn.ReadAll(ctx, api, controlv1.ControlClient.GetClusterVolume, cluster) {
		views = append(views, conn.Result[anyVolume]{Answer: anyVolume{cluster: r.Answer.GetVolume()}, Err: r.Err})
		if meansLocal(r.Err) {
			local, places = append(local, &controlv1.GetVolumeRequest{Ref: refs[i]}), append(places, i)
		}
	}
	for i, r := range conn.ReadAll(ctx, api, controlv1.ControlClient.GetVolume, local) {
		views[places[i]] = conn.Result[anyVolume]{Answer: anyVolume{local: r.Answer.GetVolume()}, Err: r.Err}
	}
	return views
}

func pretty(view *controlv1.VolumeView) *formatter.Details {
	v, d := view.GetVolume(), &formatter.Details{}
	d.Field("Name", v.GetName())
	d.Field("Node", view.GetNodeName())
	d.Field("Pinned", strconv.FormatBool(view.GetPinned()))
	d.Field("Data", formatter.ShortID(v.GetId()))
	d.Field("Restored from", formatter.VolumeOrigin(view))
	d.Field("Kept from", keptFrom(v.GetKept()))
	d.Field("Expires", expires(v.GetKept()))
	d.Items("Services", view.GetServices())
	d.Field("Backup", formatter.VolumeBackup(view))
	d.Field("Backup job", view.GetBackup().GetJob())
	d.Field("Mountpoint", v.GetPath())
	d.Field("Fault", view.GetFault())
	d.Items("Options", formatter.Labels(v.GetOptions()))
	d.Items("Labels", formatter.Labels(v.GetLabels()))
	d.Field("Created at", formatter.FormatTime(v.GetCreatedAt()))
	return d
}
