package volumespec

import (
	"time"

	"github.com/skep-project/skep/internal/lazy"
)

// KeptName returns the name under which a node keeps the former data of a volume that was replaced at a time. separator is "-" or "_".
func KeptName(name, separator string, at time.Time) string {
	return name + separator + "before-" + at.UTC().Format("20060102-150405")
}

var keptSuffix = lazy.Regexp(`[-_]before-\d{8}-\d{6}$`)

// FormerName returns the name that the data of a [KeptName] had. It returns any other name unchanged.
func FormerName(name string) string { return keptSuffix().ReplaceAllString(name, "") }
