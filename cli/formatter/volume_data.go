package formatter

import (
	"time"

	"github.com/skep-project/skep/internal/volumespec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// VolumeOrigin returns the backup from which a volume was restored: "5e1f0a9c of 2027-01-05T14:00:00Z". It is empty for other volumes.
func VolumeOrigin(v *controlv1.VolumeView) string {
	o := v.GetVolume().GetOrigin()
	if o == nil {
		return ""
	}
	return volumespec.ShortBackupID(o.GetBackup()) + " of " + time.Unix(0, o.GetTime()).UTC().Format(time.RFC3339)
}

// VolumeData names the data of a volume: "data 3f2a9c1b7d04", and its origin if it has one. It is empty for a volume that was never pinned.
func VolumeData(v *controlv1.VolumeView) string {
	if len(v.GetVolume().GetId()) == 0 {
		return ""
	}
	text := "data " + ShortID(v.GetVolume().GetId())
	if origin := VolumeOrigin(v); origin != "" {
		text += ", restored from backup " + origin
	}
	return text
}
