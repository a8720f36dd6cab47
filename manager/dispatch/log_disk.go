package dispatch

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/rpc"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// sanitizeLogDiskFault limits the text of a fault. A cause that only a newer agent knows becomes the general one.
func sanitizeLogDiskFault(f *modelv1.LogDiskFault) *modelv1.LogDiskFault {
	if f == nil {
		return nil
	}
	cause := f.GetCause()
	if cause != modelv1.LogDiskFault_CAUSE_HUNG && cause != modelv1.LogDiskFault_CAUSE_FULL {
		cause = modelv1.LogDiskFault_CAUSE_FAILING
	}
	return &modelv1.LogDiskFault{Cause: cause, Directory: rpc.OneLine(f.GetDirectory(), maxReason)}
}

// applyLogDiskFault stores the last report of a node on the disk of its logs. It does so at once, because the log writer
// has waited already.
func (l *leases) applyLogDiskFault(ls *lease, now time.Time) {
	fault, stored := proto.CloneOf(ls.health.GetLogDiskFault()), ls.status.GetLogDiskFault()
	if fault != nil {
		fault.Since = cmp.Or(stored.GetSince(), now.UnixNano())
	}
	if !proto.Equal(fault, stored) {
		s := cloneStatus(ls.status)
		s.LogDiskFault = fault
		l.set(ls, s)
	}
}
