package swarmtest

import (
	"google.golang.org/protobuf/proto"

	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

// StoreTimezone gives the schedule of a job a time zone without a check, as an older manager could.
func (w *World) StoreTimezone(job, zone string) {
	w.Helper()
	svc := proto.CloneOf(w.View(job).GetService())
	svc.Spec.Schedule.Timezone = zone
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: svc}})
}
