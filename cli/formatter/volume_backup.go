package formatter

import (
	"time"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// VolumeBackup returns the state of a volume's backup: "5 minutes ago", "overdue (3 days ago)", "overdue" or "none". It is
// empty for a volume without a pin.
func VolumeBackup(v *controlv1.VolumeView) string {
	b := v.GetBackup()
	exists, ago := b != nil && b.Age != nil, FormatDuration(time.Duration(b.GetAge()))+" ago"
	switch {
	case !v.GetPinned():
		return ""
	case exists && b.GetOverdue():
		return "overdue (" + ago + ")"
	case exists:
		return ago
	case b.GetOverdue():
		return "overdue"
	}
	return "none"
}
