package volume

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/durable"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
	"github.com/skep-project/skep/internal/wait"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// recordFormat is the version of the record's format.
const recordFormat = 1

// record is the content of volume.json.
type record struct {
	Format int `json:"format"`
	// ID identifies the data of a pinned volume. The managers have the same id.
	ID string `json:"id,omitempty"`
	// Copy is the id of the move that brought the data to this node, or a random id after a replacement. It is empty for the original.
	Copy      string            `json:"copy,omitempty"`
	CreatedAt time.Time         `json:"created_at"`
	Labels    map[string]string `json:"labels,omitempty"`
	// Options are those of Docker's local driver: type, device and o.
	Options map[string]string `json:"options,omitempty"`
	// Anonymous is true if the volume belongs to one task. Owner is zero if version 0.4 or an older one has created the volume,
	// and Kept is zero until the task has ended.
	Anonymous bool    `json:"anonymous,omitempty"`
	Owner     owner   `json:"owner,omitzero"`
	Kept      keeping `json:"kept,omitzero"`
	// Image is the content that an image has copied into the volume.
	Image content `json:"image,omitzero"`
	// Unused is true until a task has got the volume. Until then its options can change.
	Unused bool `json:"unused,omitempty"`
	// HadReplica is false while only readers and tasks of global services have had the volume. Each node has such a copy, so it
	// must not attract a new replica. It is nil if that is not known, as in the records of version 0.4.
	HadReplica *bool `json:"had_replica,omitempty"`
	// Origin is the backup from which the data was restored.
	Origin origin `json:"origin,omitzero"`
	// dataState is the state in which tasks had the data of a pinned volume.
	dataState
}

// An origin is a [modelv1.VolumeOrigin] in a record.
type origin struct {
	Backup string    `json:"backup"`
	Time   time.Time `json:"time"`
}

// originOf converts o. It returns the zero value for nil.
func originOf(o *modelv1.VolumeOrigin) origin {
	if volumespec.ValidOrigin(o) == nil {
		return origin{}
	}
	return origin{o.GetBackup(), time.Unix(0, o.GetTime()).UTC()}
}

func (o origin) message() *modelv1.VolumeOrigin {
	return volumespec.ValidOrigin(&modelv1.VolumeOrigin{Backup: o.Backup, Time: o.Time.UnixNano()})
}

// copyID returns Copy as managers see it.
func (r record) copyID() []byte {
	if x, err := id.Parse(r.Copy); err == nil {
		return x.Bytes()
	}
	return nil
}

// read returns the record of a volume. The error wraps fs.ErrNotExist if there is no such volume.
func (m *Manager) read(name string) (r record, err error) {
	data, err := os.ReadFile(m.path(name, recordFile))
	if err != nil {
		return r, err
	}
	if err := json.Unmarshal(data, &r); err != nil {
		return r, fmt.Errorf("%s: %w: %w", m.path(name, recordFile), errdefs.ErrDataLoss, err)
	}
	if r.Format != recordFormat {
		return r, fmt.Errorf("%s has format %d, this version reads %d: %w", m.path(name, recordFile), r.Format, recordFormat, errdefs.ErrNotImplemented)
	}
	return r, nil
}

// write replaces the record of a volume.
func (m *Manager) write(name string, r record) error {
	r.Format = recordFormat
	data, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	dir, err := os.OpenRoot(m.path(name))
	if err != nil {
		return err
	}
	return errors.Join(durable.WriteFile(dir, recordFile, append(data, '\n')), dir.Close())
}

// create creates a volume without content. It completes an interrupted creation.
func (m *Manager) create(name string, r record) error {
	err := errors.Join(os.MkdirAll(m.path(name, tasksDir), 0o700), os.MkdirAll(m.path(name, dataDir), 0o755))
	if err != nil {
		return err
	}
	if err := m.write(name, r); err != nil {
		return err
	}
	if !r.Anonymous {
		wait.Notify(m.changed)
	}
	parent, err := os.OpenRoot(m.dir)
	if err != nil {
		return err
	}
	return errors.Join(durable.SyncDir(parent), parent.Close())
}

// deletedPrefix begins the names of the directories of deleted volumes. No volume has such a name.
const deletedPrefix = ".deleted-"

// delete deletes a volume with its data. It renames the directory first, so that an interrupted
// deletion leaves nothing that a later volume of this name would get. The next deletion or start of the daemon completes it.
func (m *Manager) delete(name string, r record) error {
	if err := m.unmount(name, r.Options); err != nil {
		return err
	}
	if err := os.Rename(m.path(name), m.path(deletedPrefix+id.New().String())); err != nil {
		return err
	}
	m.lost.Delete(name)
	parent, err := os.OpenRoot(m.dir)
	if err == nil {
		err = errors.Join(durable.SyncDir(parent), parent.Close())
	}
	return errors.Join(err, m.deleteLeft(deletedPrefix))
}

// deleteLeft deletes the directories whose names begin with prefix. It leaves those with a mount point: the same
// disk can be mounted at another volume by now.
func (m *Manager) deleteLeft(prefix string) (err error) {
	left, _ := filepath.Glob(m.path(prefix + "*")) // the pattern is valid
	for _, dir := range left {
		point, failed := mountIn(dir)
		if failed == nil && point == "" {
			failed = os.RemoveAll(dir)
		}
		if !errors.Is(failed, fs.ErrNotExist) { // another call was faster
			err = errors.Join(err, failed)
		}
	}
	return err
}
