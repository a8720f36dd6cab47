package volumespec

import (
	"github.com/skep-project/skep/internal/lazy"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var backupID = lazy.Regexp(`^[0-9a-f]{64}$`)

// IsBackupID reports whether text is the whole id of a backup.
func IsBackupID(text string) bool { return backupID().MatchString(text) }

// ShortBackupID returns the id of a backup as restic prints it.
func ShortBackupID(id string) string { return id[:min(len(id), 8)] }

// ValidOrigin returns a copy of the known fields of an origin, or nil if the origin is nil or does not name a backup.
func ValidOrigin(o *modelv1.VolumeOrigin) *modelv1.VolumeOrigin {
	if !IsBackupID(o.GetBackup()) {
		return nil
	}
	return &modelv1.VolumeOrigin{Backup: o.GetBackup(), Time: o.GetTime()}
}
