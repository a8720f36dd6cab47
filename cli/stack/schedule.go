package stack

import (
	"cmp"
	"context"
	"fmt"
	"strconv"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/stack/stackspec"
	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/imagepin"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/servicespec"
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
func (u *update) addRun(old *controlv1.ServiceView, revises bool, outdated outdatedRuns) {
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
	case servicemode.LastCompleted(svc).GetNumber() >= first && !outdated[servicemode.LastCompleted(svc).GetRevision()]:
	case last.GetNumber() >= first && last.GetEndedAt() == 0 && !outdated[last.GetRevision()]:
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

// outdatedRuns has the revisions of a job whose containers differ from the present ones in more than rotations.
type outdatedRuns map[uint64]bool

// readOutdatedRuns compares a scheduled job with its tasks, because an update of such a job starts no run. A run whose tasks are
// deleted does not count as outdated.
func (d *deployment) readOutdatedRuns(ctx context.Context, job *controlv1.ServiceView) error {
	svc := job.GetService()
	isOlder := func(run *modelv1.JobRun) bool { return run != nil && run.GetRevision() != svc.GetTarget() }
	if svc.GetSpec().GetSchedule() == nil || !isOlder(servicemode.LastRun(svc)) && !isOlder(servicemode.LastCompleted(svc)) {
		return nil
	}
	outdated, filter := outdatedRuns{}, &controlv1.Filter{Services: []string{formatter.ID(svc.GetId())}}
	hasPlaceholders := servicespec.HasPlaceholders(job.GetTemplate().String()) // the template of a task has their values
	_, err := conn.Pages(func(page *controlv1.Page) (*controlv1.ListTasksResponse, error) {
		return conn.Read(ctx, d.api, controlv1.ControlClient.ListTasks, &controlv1.ListTasksRequest{Filter: filter, Page: page, Templates: true})
	}, func(resp *controlv1.ListTasksResponse) {
		for _, t := range resp.GetTasks() {
			ran, present := t.GetTemplate(), job.GetTemplate()
			outdated[t.GetTask().GetRevision()] = !imagepin.SameImage(ran, present) || !hasPlaceholders && !filespec.DifferOnlyInVersions(ran, present)
		}
	})
	d.outdated[nameOf(job)] = outdated
	return err
}

// repeatRun lets the update of a job without a schedule start a run if the last one has failed. needsRun is true if the job loses
// its schedule and another service awaits it. The job can then lack a run with its settings.
func (u *update) repeatRun(old *controlv1.ServiceView, needsRun bool, outdated outdatedRuns) {
	last := servicemode.LastRun(old.GetService())
	switch {
	case last.GetEndedAt() != 0 && last.GetState() != modelv1.JobRunState_JOB_RUN_STATE_COMPLETED:
		u.forceRun(old, fmt.Sprintf("run %d has not completed", last.GetNumber()))
	case needsRun && (last == nil || outdated[last.GetRevision()]):
		u.forceRun(old, "no run with these settings has completed")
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
