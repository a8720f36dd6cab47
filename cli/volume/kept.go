package volume

import (
	"fmt"
	"time"

	"github.com/skep-project/skep/cli/formatter"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// keptCopy is the kept copy of an anonymous volume as inspect prints it.
type keptCopy struct {
	Service string
	Slot    uint64
	Path    string
	// Size is in bytes.
	Size    int64
	Since   *time.Time
	Expires *time.Time
}

func newKeptCopy(k *modelv1.KeptCopy) *keptCopy {
	if k == nil {
		return nil
	}
	return &keptCopy{k.GetService(), k.GetSlot(), k.GetTarget(), k.GetSize(), formatter.Time(k.GetSince()), formatter.Time(k.GetUntil())}
}

// keptFrom returns the slot, the path and the size of a kept copy, for example "db.1:/data (38MiB)". It returns "" for nil.
func keptFrom(k *modelv1.KeptCopy) string {
	switch size := formatter.Bytes(k.GetSize()); {
	case k == nil:
		return ""
	case k.GetService() == "":
		return fmt.Sprintf("a task of an older version (%s)", size)
	case k.GetSlot() == 0:
		return fmt.Sprintf("%s:%s (%s)", k.GetService(), k.GetTarget(), size)
	default:
		return fmt.Sprintf("%s.%d:%s (%s)", k.GetService(), k.GetSlot(), k.GetTarget(), size)
	}
}

// expires returns when a node deletes a kept copy at the latest. It returns "" for nil.
func expires(k *modelv1.KeptCopy) string {
	if k == nil {
		return ""
	}
	return time.Unix(0, k.GetUntil()).UTC().Format("2006-01-02 15:04 UTC")
}
