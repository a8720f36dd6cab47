package exec

import (
	"context"
	"fmt"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Volumes manages the volumes of this host: directories that outlive the containers that use
// them. Its methods are safe for concurrent use and may be repeated, also by the next process.
type Volumes interface {
	// Attach returns the directory with the data of a volume, and creates the volume if it does
	// not exist. The task uses the volume until Detach. It returns [taskstate.ErrRejected] if this host can
	// never provide the volume.
	Attach(ctx context.Context, task id.ID, v Volume) (dir string, err error)
	// Fill copies the content, owner and mode of the directory source into an attached volume that
	// is empty. It does nothing if the volume has content. An interrupted copy is completed or
	// repeated by the next call.
	Fill(ctx context.Context, task id.ID, v Volume, source string) error
	// Unmount unmounts the file systems of a task whose container has ended, unless one of another task uses them.
	// The next task can start on another host, and many file systems can be mounted on one host only.
	Unmount(ctx context.Context, task id.ID) error
	// Detach ends the use of all volumes by a task whose container does not exist any more. No other task
	// gets its anonymous volumes.
	Detach(ctx context.Context, task id.ID) error
	// Names returns the names of all volumes.
	Names() ([]string, error)
	// Users returns the tasks that have attached a volume. Their containers may have ended.
	Users(name string) ([]id.ID, error)
	// SnapshotsDir returns the directory for the snapshots of a volume, which need not exist. It is deleted with the volume.
	SnapshotsDir(name string) string
}

// A Volume is a volume as a mount of a task describes it.
type Volume struct {
	// Name is the name of the volume. It is empty for an anonymous volume, which belongs to the task.
	Name string
	// Target is the path in the container. It identifies an anonymous volume of the task.
	Target string
	// Labels and Options apply only if the volume is created.
	Labels, Options map[string]string
	// CheckOptions is true if the task must not get a volume that was used with other options.
	CheckOptions bool
	// Pin is set if the managers have bound the volume to this node.
	Pin *Pin
	// ReadOnly is true if the task cannot write to the volume.
	ReadOnly bool
	// MustExist is true if the volume has to exist already, because the task has used it.
	MustExist bool
	// Team is the team of the task, or nil. It must own the name and be allowed the options, also those of an existing volume.
	Team *modelv1.TeamSpec
	// Service and Slot name the task. The node lists an anonymous volume with them after the task has ended.
	Service string
	Slot    uint64
	// Beside is set if only the image asks for the volume. It has the named volumes that are meant for the data of the task. The
	// node reports a task that fills this volume while one of those is empty.
	Beside []Volume
}

// A Pin identifies the data of a pinned volume.
type Pin struct {
	// ID is kept beside the data.
	ID id.ID
	// Used is true if the data must exist, because a task has used the volume.
	Used bool
}

// VolumeOf returns the volume of a mount whose placeholders are replaced. pins has the task's pinned
// volumes, by name, also those whose mounts do not have the option pin.
func VolumeOf(m *modelv1.Mount, pins map[string]Pin) (Volume, error) {
	v := Volume{Name: m.GetSource(), Target: m.GetTarget(), Labels: m.GetVolumeLabels(), Options: volumespec.DriverOptions(m), CheckOptions: m.GetCheckOptions()}
	v.ReadOnly = !volumespec.Writes(m)
	if volumespec.IsSnapshot(m) {
		v.Options, v.CheckOptions = nil, false
	}
	if pin, ok := pins[v.Name]; ok {
		pin.Used = pin.Used || volumespec.IsSnapshot(m) // a snapshot neither creates a volume nor pins other data
		v.Pin = &pin
	} else if volumespec.IsPinned(m) || volumespec.IsSnapshot(m) {
		return v, taskstate.Reject(fmt.Errorf("volume %s is not pinned to this node any more", v.Name))
	}
	return v, nil
}
