package volume

import "github.com/skep-project/skep/internal/id"

// snapshotsDir is beside the data even if a disk is mounted there. Within the data, containers could change a snapshot.
const snapshotsDir = "snapshots"

// Names implements [exec.Volumes].
func (m *Manager) Names() ([]string, error) { return m.names() }

// Users implements [exec.Volumes].
func (m *Manager) Users(name string) ([]id.ID, error) { return m.users(name) }

// SnapshotsDir implements [exec.Volumes].
func (m *Manager) SnapshotsDir(name string) string { return m.path(name, snapshotsDir) }
