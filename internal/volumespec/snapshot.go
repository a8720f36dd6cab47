package volumespec

import (
	"cmp"
	"time"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The methods of a snapshot.
const (
	SnapshotFreeze  = modelv1.VolumeSnapshot_METHOD_FREEZE
	SnapshotCommand = modelv1.VolumeSnapshot_METHOD_COMMAND
	SnapshotNone    = modelv1.VolumeSnapshot_METHOD_NONE
)

// SnapshotMethods has the methods by the names that users type.
var SnapshotMethods = map[string]modelv1.VolumeSnapshot_Method{"freeze": SnapshotFreeze, "command": SnapshotCommand, "none": SnapshotNone}

const (
	// DefaultMaxPause applies to a snapshot without a limit of its own.
	DefaultMaxPause = 5 * time.Second
	// LongestMaxPause is the highest limit that the managers accept. It is half the time after which a task counts as stuck.
	LongestMaxPause = 30 * time.Second
	// DiskReservePercent of a file system must stay free, or a snapshot or a restore fails.
	DiskReservePercent = 10
)

// IsSnapshot reports whether m mounts a snapshot.
func IsSnapshot(m *modelv1.Mount) bool { return m.GetVolumeSnapshot() != nil }

// MaxPause returns how long a snapshot may freeze containers.
func MaxPause(s *modelv1.VolumeSnapshot) time.Duration {
	return cmp.Or(time.Duration(s.GetMaxPause()), DefaultMaxPause)
}

// SnapshotVariable is the environment variable in which a container with snapshots gets their [SnapshotReport], as JSON.
const SnapshotVariable = "SKEP_SNAPSHOT"

// A SnapshotReport describes all snapshots of a task.
type SnapshotReport struct {
	// Time is the moment that they show, by the clock of the node.
	Time time.Time `json:"time"`
	// Pause is the time for which containers were frozen.
	Pause time.Duration `json:"pause_ns"`
	// Space is the number of bytes that the snapshots do not share with their volumes.
	Space int64 `json:"space"`
	// HighIDs are the users and groups above 65535 that the files name. The user namespace of a container must map them.
	HighIDs []uint32 `json:"high_ids,omitempty"`
	// Mismatched has the targets of the mounts whose snapshots come from a command, and do not share a file with their volume.
	Mismatched []string `json:"mismatched,omitempty"`
	// Data has the id of the data of each volume, by the target of its mount. History is the id of the swarm's history, which a restore
	// of the swarm changes. Version 0.3.0 reports neither.
	Data    map[string]string `json:"data,omitempty"`
	History string            `json:"history,omitempty"`
}
