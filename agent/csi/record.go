package csi

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/durable"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
)

const (
	// recordsDir is beside the directories of the drivers. No driver can have this name.
	recordsDir                 = "_records"
	volumeSuffix, pluginSuffix = ".volume", ".plugin"
	recordFormat               = 1
)

// A volumeRecord has the values that undo a mount. It contains no secret, and is replaced instead of changed.
type volumeRecord struct {
	Format     int    `json:"format"`
	Volume     id.ID  `json:"volume"`
	Attachment id.ID  `json:"attachment"`
	Name       string `json:"name"`
	Driver     string `json:"driver"`
	Handle     string `json:"handle"`
	Boot       []byte `json:"boot"`
	// Exclusive is set if an exclusive task has asked for the mount.
	Exclusive bool `json:"exclusive,omitempty"`
	// Tasks may have a container with the mount. It is empty until the volume is published.
	Tasks []id.ID `json:"tasks,omitempty"`
}

func (r *volumeRecord) file() string { return r.Volume.String() + volumeSuffix }

// A pluginRecord is the last answer to NodeGetInfo, with the task that has sent it.
type pluginRecord struct {
	Format     int               `json:"format"`
	Task       id.ID             `json:"task"`
	NodeID     string            `json:"node_id"`
	Topology   map[string]string `json:"topology,omitempty"`
	MaxVolumes int64             `json:"max_volumes,omitempty"`
}

func (m *Manager) volumeDir(r *volumeRecord) string {
	return filepath.Join(m.DriverDir(r.Driver), r.Volume.String())
}

func (m *Manager) stagingPath(r *volumeRecord) string {
	return filepath.Join(m.volumeDir(r), "staging")
}

func (m *Manager) targetPath(r *volumeRecord) string { return filepath.Join(m.volumeDir(r), "target") }

func (m *Manager) load() error {
	entries, err := os.ReadDir(filepath.Join(m.dir, recordsDir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		path := filepath.Join(m.dir, recordsDir, e.Name())
		switch filepath.Ext(path) {
		case volumeSuffix:
			if x, invalid := id.Parse(strings.TrimSuffix(e.Name(), volumeSuffix)); invalid == nil {
				err = errors.Join(err, m.loadVolume(x, path))
			}
		case pluginSuffix:
			p := &plugin{driver: strings.TrimSuffix(e.Name(), pluginSuffix), fault: faultStarting}
			if readRecord(path, &p.info) == nil { // otherwise the plugin's next answer replaces it
				m.plugins[p.driver] = p
			}
		}
	}
	return err
}

// loadVolume fails only for a record of a newer version.
func (m *Manager) loadVolume(volumeID id.ID, path string) error {
	var r volumeRecord
	err := readRecord(path, &r)
	switch {
	case errors.Is(err, errdefs.ErrNotImplemented):
		return err
	case err == nil && (volumespec.ValidateCSIDriver(r.Driver) != nil || r.Volume != volumeID):
		err = fmt.Errorf("%s: its driver or volume is invalid", path)
	}
	if err != nil {
		r = volumeRecord{Volume: volumeID}
		if dirs, _ := fs.Glob(os.DirFS(m.dir), "*/"+volumeID.String()); len(dirs) > 0 { // the pattern is valid
			r.Driver = filepath.Dir(dirs[0])
		}
	}
	v := &volume{id: volumeID, record: &r, phase: published, needsProbe: true, damage: err}
	if len(r.Tasks) == 0 { // the former daemon has not finished the mount, or the record is damaged
		v.phase = unmounting
	}
	m.volumes[v.id] = v
	return nil
}

func readRecord(path string, record any) error {
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	var head struct{ Format int }
	if json.Unmarshal(data, &head) == nil && head.Format > recordFormat {
		return fmt.Errorf("%s has format %d, this version reads %d: %w", path, head.Format, recordFormat, errdefs.ErrNotImplemented)
	}
	if err := json.Unmarshal(data, record); err != nil {
		return fmt.Errorf("%s: %w: %w", path, errdefs.ErrDataLoss, err)
	}
	return nil
}

func (m *Manager) writeRecord(name string, record any) error {
	data, err := json.MarshalIndent(record, "", "  ")
	if err != nil {
		return err
	}
	dir := filepath.Join(m.dir, recordsDir)
	if _, err := os.Stat(dir); err != nil {
		if err := errors.Join(os.MkdirAll(dir, 0o700), inDir(m.dir, durable.SyncDir), inDir(filepath.Dir(m.dir), durable.SyncDir)); err != nil {
			return err
		}
	}
	return inDir(dir, func(root *os.Root) error { return durable.WriteFile(root, name, append(data, '\n')) })
}

func (m *Manager) removeRecord(name string) error {
	err := inDir(filepath.Join(m.dir, recordsDir), func(root *os.Root) error { return durable.Remove(root, name) })
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func inDir(path string, do func(*os.Root) error) error {
	root, err := os.OpenRoot(path)
	if err != nil {
		return err
	}
	return errors.Join(do(root), root.Close())
}
