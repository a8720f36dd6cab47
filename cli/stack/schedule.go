package stack

import (
	"cmp"
	"fmt"
	"strconv"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/stack/stackspec"
	"github.com/skep-project/skep/internal/servicemode"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// scheduleAfter returns the schedule that a job has after its deployment. stored is nil for a new job. Files without a
// schedule remove one that came from a stack file, and keep one that an operator has set.
func scheduleAfter(stored, wanted *modelv1.ServiceSpec) *modelv1.Schedule {
	if _, fromFile := stored.GetLabels()[stackspec.ScheduleLabel]; fromFile || wanted.GetSchedule() != nil {
		return wanted.GetSchedule()
	}
	return stored.GetSchedule()
}

// addRun lets the update of a job with run-on-deploy start a run, or wait for one, unless a run has completed since a deployment
// last changed the containers. revises reports that this update changes them.
//
// A label has the number of the first such run. The revision of a run would not do, because a rotation changes the revision too,
// also one that the job itself has started.
func (u *update) addRun(old *controlv1.ServiceView, revises bool) {
	svc, last := old.GetService(), servicemode.LastRun(old.GetService())
	first := stackspec.FirstRun(svc.GetSpec())
	cause := ""
	switch {
	case revises:
		cause = "the containers change"
	case first == 0:
		cause = "run-on-deploy is new"
	case u.request.GetSpec().GetReplicatedJob().GetCompletions() > svc.GetSpec().GetReplicatedJob().GetCompletions(): // a run without replicas completes too
		cause = "the job gets more replicas"
	case servicemode.LastCompleted(svc).GetNumber() >= first:
	case last.GetNumber() >= first && last.GetEndedAt() == 0:
		u.goal.NoRun = false
	default:
		cause = "no run with these settings has completed"
	}
	if cause != "" {
		first = last.GetNumber() + 1 // the request fails if another run starts before it
		u.forceRun(old, cause)
	}
	u.request.Spec = proto.CloneOf(u.request.GetSpec())
	u.request.Spec.Labels[stackspec.RunLabel] = strconv.FormatUint(first, 10)
}

// repeatFailedRun lets the update of a job without a schedule start another run if the last one has failed.
func (u *update) repeatFailedRun(old *controlv1.ServiceView) {
	if last := servicemode.LastRun(old.GetService()); last.GetEndedAt() != 0 && last.GetState() != modelv1.JobRunState_JOB_RUN_STATE_COMPLETED {
		u.forceRun(old, fmt.Sprintf("run %d has not completed", last.GetNumber()))
	}
}

// forceRun lets the update start a run of a job.
func (u *update) forceRun(old *controlv1.ServiceView, cause string) {
	u.request.Template = proto.CloneOf(cmp.Or(u.request.GetTemplate(), old.GetTemplate()))
	u.request.Template.Force++
	u.differences, u.goal.NoRun = append(u.differences, newRun(cause)), false
}

// newRun describes that the deployment runs a job whose containers do not change, or that has a schedule.
func newRun(cause string) difference { return difference{"+", "run", "", "now, because " + cause} }
