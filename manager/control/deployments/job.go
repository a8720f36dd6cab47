package deployments

import (
	"cmp"
	"fmt"
	"maps"
	"strconv"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Below feature level 7, and after a deployment with version 0.4, these labels of a job stand for Service.deployed_job.
const (
	scheduleLabel = "skep.stack.schedule"
	runLabel      = "skep.stack.run"
)

// jobOf returns what deployments remember about a service, or nil if its schedule does not come from a stack.
func jobOf(svc *modelv1.Service) *modelv1.DeployedJob {
	labels := svc.GetSpec().GetLabels()
	if _, has := labels[scheduleLabel]; !has {
		return svc.GetDeployedJob()
	}
	job := &modelv1.DeployedJob{}
	if first, err := strconv.ParseUint(labels[runLabel], 10, 64); err == nil {
		job.FirstRun = first
	}
	return job
}

func storesDeployments(snap *store.Snapshot) bool { return snap.FeatureLevel() >= featurelevel.Seventh }

// setJobLabels writes job, which may be nil, into the labels of spec if the swarm cannot store the field yet. Otherwise it removes the labels.
func setJobLabels(snap *store.Snapshot, spec *modelv1.ServiceSpec, job *modelv1.DeployedJob) {
	delete(spec.GetLabels(), scheduleLabel)
	delete(spec.GetLabels(), runLabel)
	if job == nil || storesDeployments(snap) {
		return
	}
	if spec.Labels[scheduleLabel] = "true"; job.GetFirstRun() > 0 {
		spec.Labels[runLabel] = strconv.FormatUint(job.GetFirstRun(), 10)
	}
}

// remembers reports whether a service has job already, and in the place where spec has it.
func remembers(svc *modelv1.Service, spec *modelv1.ServiceSpec, job *modelv1.DeployedJob) bool {
	return proto.Equal(jobOf(svc), job) && maps.Equal(svc.GetSpec().GetLabels(), spec.GetLabels())
}

// scheduleAfter returns the schedule that a job has after its deployment. old is nil for a new job. A stack without a schedule removes
// one that came from a stack, and keeps one that an operator has set.
func scheduleAfter(old *modelv1.Service, wanted *modelv1.ServiceSpec) *modelv1.Schedule {
	if jobOf(old) != nil || wanted.GetSchedule() != nil {
		return wanted.GetSchedule()
	}
	return old.GetSpec().GetSchedule()
}

// addRun decides whether the update of a job starts a run, and whether the step waits for one. revises reports that the update
// changes the containers.
func (s *stack) addRun(c *change, snap *store.Snapshot, old *modelv1.Service, wanted *modelv1.StackService, revises bool) {
	spec, last := c.update.GetSpec(), servicemode.LastRun(old)
	isScheduled := spec.GetSchedule() != nil
	if c.goal.NoRun = isScheduled; wanted.GetSpec().GetSchedule() != nil {
		c.job = &modelv1.DeployedJob{}
	}
	cause := ""
	switch {
	case !servicemode.IsJob(spec):
	case s.isRollback:
		if first := jobOf(old).GetFirstRun(); c.job != nil {
			c.job.FirstRun = first
		}
	case c.job != nil && wanted.GetRunOnDeploy():
		cause = c.causeOfRunOnDeploy(snap, old, revises)
	case isScheduled || revises: // the schedule or the new template starts the run
	case last.GetEndedAt() != 0 && last.GetState() != modelv1.JobRunState_JOB_RUN_STATE_COMPLETED:
		cause = fmt.Sprintf("run %d has not completed", last.GetNumber())
	case s.awaited[nameOf(wanted)] && (last == nil && old.GetSpec().GetSchedule() != nil || isOutdated(snap, old, last)):
		cause = "no run with these settings has completed"
	case isOutdated(snap, old, last): // the job has lost its schedule, and nobody needs a run
		c.goal.NoRun = true
	}
	if cause != "" {
		c.update.Template = proto.CloneOf(cmp.Or(c.update.GetTemplate(), targetOf(snap, old)))
		c.update.Template.Force++
		c.changes, c.goal.NoRun = append(c.changes, newRun(cause)), false
	}
	shrinks := spec.GetReplicatedJob().GetCompletions() < old.GetSpec().GetReplicatedJob().GetCompletions()
	c.replacesRun = servicemode.IsJob(spec) && (cause != "" || revises && !isScheduled || shrinks)
	setJobLabels(snap, spec, c.job)
}

// causeOfRunOnDeploy returns why a job with run-on-deploy must run, or "" if a run has completed or begun since a deployment last
// changed the containers.
func (c *change) causeOfRunOnDeploy(snap *store.Snapshot, old *modelv1.Service, revises bool) (cause string) {
	first, last := jobOf(old).GetFirstRun(), servicemode.LastRun(old)
	counts := func(run *modelv1.JobRun) bool { return run.GetNumber() >= first && !isOutdated(snap, old, run) }
	switch {
	case revises:
		cause = "the containers change"
	case first == 0:
		cause = "run-on-deploy is new"
	case c.update.GetSpec().GetReplicatedJob().GetCompletions() > old.GetSpec().GetReplicatedJob().GetCompletions(): // a run without replicas completes too
		cause = "the job gets more replicas"
	case counts(servicemode.LastCompleted(old)):
	case counts(last) && last.GetEndedAt() == 0:
		c.goal.NoRun = false
	default:
		cause = "no run with these settings has completed"
	}
	if c.job.FirstRun = first; cause != "" {
		c.job.FirstRun = last.GetNumber() + 1
	}
	return cause
}

// isOutdated reports whether the containers of a run differ from the present ones of its job in more than rotations. An update of a
// scheduled job starts no run. A run whose revision is deleted does not count as outdated.
func isOutdated(snap *store.Snapshot, job *modelv1.Service, run *modelv1.JobRun) bool {
	ran := templateOf(snap, job, run.GetRevision())
	return ran != nil && run.GetRevision() != job.GetTarget() && !filespec.DifferOnlyInVersions(ran, targetOf(snap, job))
}

// newRun describes that the deployment runs a job whose containers do not change, or that has a schedule.
func newRun(cause string) *modelv1.SettingChange {
	return &modelv1.SettingChange{Action: creates, Name: "run", After: "now, because " + cause}
}
