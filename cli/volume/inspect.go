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
		Backup: newBackupState(view.GetBackup()),
	}
}

func inspect(s *iostreams.Streams) *cli.Command {
	return objects.Inspect[*controlv1.VolumeView]{
		Usage: "show details of volumes", ArgsUsage: "VOLUME|NODE/VOLUME...", Before: requireVolume, Pretty: pretty,
		Object: func(v *controlv1.VolumeView) any { return newObject(v) },
		GetAll: getAll,
	}.Command(s)
}

// getAll reads the volumes at the same time, because each read waits for nodes.
func getAll(ctx context.Context, api *conn.Conn, refs []string) (views []conn.Result[*controlv1.VolumeView]) {
	var requests []*controlv1.GetVolumeRequest
	for _, ref := range refs {
		requests = append(requests, &controlv1.GetVolumeRequest{Ref: ref})
	}
	for _, r := range conn.ReadAll(ctx, api, controlv1.ControlClient.GetVolume, requests) {
		views = append(views, conn.Result[*controlv1.VolumeView]{Answer: r.Answer.GetVolume(), Err: explainOldManager(r.Err)})
	}
	return views
}

func pretty(view *controlv1.VolumeView) *formatter.Details {
	v, d := view.GetVolume(), &formatter.Details{}
	d.Field("Name", v.GetName())
	d.Field("Node", view.GetNodeName())
	d.Field("Pinned", strconv.FormatBool(view.GetPinned()))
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
