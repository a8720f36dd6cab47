package virtualtime

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// byHand begins the release that "ctl service update" gives to a service.
const byHand = "hand"

// stackRules checks each committed change of the stack of releaseFile. It reads only stored objects, and uses no code of the engine.
type stackRules struct {
	c *cluster

	mu    sync.Mutex // guards the fields below
	index uint64
	// migrated has the releases with a task of the migration that has completed.
	migrated map[string]bool
	// records has the last state of each deployment by number, also of those that have left the history.
	records map[uint64]*modelv1.Deployment
	// trace ends at the first fault.
	trace []string
	fault string
}

// newStackRules returns rules that observe the managers which start later.
func newStackRules(c *cluster) *stackRules {
	r := &stackRules{c: c, migrated: map[string]bool{}, records: map[uint64]*modelv1.Deployment{}}
	c.observer = r
	return r
}

// Published implements store.Observer. Each manager publishes each index, and the first one counts.
func (r *stackRules) Published(before, after *store.Snapshot, _ []store.Change) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if after.Index() <= r.index {
		return
	}
	r.index = after.Index()
	r.checkTasks(after)
	for svc := range after.Services() {
		r.checkService(before, after, svc)
	}
	r.checkRecords(before, after)
}

// Restored implements store.Observer. Another manager has published the changes that lead to the state.
func (*stackRules) Restored(*store.Snapshot) {}

// checkTasks checks that no task has a release whose migration has not completed. That holds for rollbacks too, because they return to a success.
func (r *stackRules) checkTasks(snap *store.Snapshot) {
	for t := range snap.Tasks() {
		name, release := snap.Service(t.Service).GetSpec().GetName(), releaseIn(snap.Revision(t.Service, t.Revision).GetTemplate())
		switch {
		case name == "s_migrate":
			r.migrated[release] = r.migrated[release] || t.Observed == taskstate.Complete
		case !t.Terminal() && !r.migrated[release] && !strings.HasPrefix(release, byHand):
			r.faultf("%s has a task of release %s, whose migration has not completed", name, release)
		}
	}
}

// checkService checks that a new template comes from a user or from a step of the running deployment, which the same commit records.
func (r *stackRules) checkService(before, after *store.Snapshot, svc *modelv1.Service) {
	name, old := svc.GetSpec().GetName(), before.Service(id.Of(svc.GetId()))
	if old.GetTarget() == svc.GetTarget() {
		return
	}
	template := targetTemplate(after, name)
	release := releaseIn(template)
	if r.tracef("%s gets release %s", name, release); strings.HasPrefix(release, byHand) {
		return
	}
	var by *modelv1.Deployment
	for d := range after.Deployments() {
		was := before.Deployment(id.Of(d.GetId()))
		if step := stepOf(d, name); was.GetState() == stackRuns && !isStored(stepOf(was, name)) && isStored(step) && releaseIn(step.GetService().GetTemplate()) == release {
			by = d
		}
	}
	switch {
	case by == nil:
		r.faultf("%s has got release %s without a step of a running deployment", name, release)
	case name == "s_migrate":
		r.checkNewRun(before, old, by, release)
	case !r.migrated[release]:
		r.faultf("%s has got release %s, whose migration has not completed", name, release)
	}
	for _, ref := range template.GetConfigs() {
		if data := string(after.File(id.Of(ref.GetFile())).GetData()); data != release {
			r.faultf("%s has got release %s with the config of %q", name, release, data)
		}
	}
}

// checkNewRun checks that deployment d may start a run of the migration. job is its state before that.
func (r *stackRules) checkNewRun(before *store.Snapshot, job *modelv1.Service, d *modelv1.Deployment, release string) {
	if d.GetRollbackTo() != 0 {
		r.faultf("rollback %d runs the migration", d.GetNumber())
	}
	for t := range before.TasksByService(id.Of(job.GetId())) {
		if !t.Terminal() && t.Desired <= taskstate.Running {
			r.faultf("deployment %d interrupts a task of the migration, which is %v", d.GetNumber(), t.Observed)
		}
	}
	if runs := job.GetJob().GetRuns(); len(runs) > 0 && releaseIn(targetTemplate(before, "s_migrate")) == release {
		if last := runs[len(runs)-1]; last.GetState() == modelv1.JobRunState_JOB_RUN_STATE_COMPLETED && last.GetRevision() == job.GetTarget() {
			r.faultf("deployment %d repeats the completed migration of release %s", d.GetNumber(), release)
		}
	}
}

func (r *stackRules) checkRecords(before, after *store.Snapshot) {
	runs := 0
	for d := range after.Deployments() {
		if d.GetState() == stackRuns {
			runs++
		}
		was := before.Deployment(id.Of(d.GetId()))
		if was == d {
			continue
		}
		if was.GetState() != d.GetState() {
			r.tracef("deployment %d (%s) is %v: %s", d.GetNumber(), d.GetMessage(), d.GetState(), d.GetReason())
		}
		switch {
		case was == nil && d.GetNumber() != uint64(len(r.records)+1):
			r.faultf("deployment %d follows %d others", d.GetNumber(), len(r.records))
		case was != nil && was.GetState() != stackRuns:
			r.faultf("deployment %d has changed after its end", d.GetNumber())
		}
		r.records[d.GetNumber()] = d
		for _, step := range d.GetSteps() {
			if step.GetService() != nil {
				r.checkStep(before, after, d, step, stepOf(was, step.GetName()))
			}
		}
	}
	if runs > 1 {
		r.faultf("%d deployments run at once", runs)
	}
}

// checkStep checks that the record of a step claims nothing that has not happened. was is the step before the commit.
func (r *stackRules) checkStep(before, after *store.Snapshot, d *modelv1.Deployment, step, was *modelv1.DeploymentStep) {
	name, release := step.GetName(), releaseIn(step.GetService().GetTemplate())
	svc, has := after.ServiceByName(name), releaseIn(targetTemplate(after, name))
	isChange := isStored(step) && !isStored(was) && step.GetStatus().GetAction() != modelv1.StepAction_STEP_ACTION_UNSPECIFIED
	if isChange && (has != release || svc == before.ServiceByName(name)) {
		r.faultf("deployment %d records a change of %s to release %s, but the service has not got it", d.GetNumber(), name, release)
	}
	if d.GetState() != stackSucceeded {
		return
	}
	if !isStored(step) || !r.migrated[release] {
		r.faultf("deployment %d has succeeded, but %s is %v, and release %s is migrated: %t", d.GetNumber(), name, step.GetStatus().GetState(), release, r.migrated[release])
	}
	if name == "s_migrate" || strings.HasPrefix(has, byHand) { // an update can come between the last look and the commit
		return
	}
	var serving uint64
	for t := range after.TasksByService(id.Of(svc.GetId())) {
		if t.Observed == taskstate.Running && t.Desired == taskstate.Running && releaseIn(after.Revision(t.Service, t.Revision).GetTemplate()) == release {
			serving++
		}
	}
	if want := svc.GetSpec().GetReplicated().GetReplicas(); serving < want {
		r.faultf("deployment %d has succeeded, but %d of %d tasks of %s run release %s", d.GetNumber(), serving, want, name, release)
	}
}

func stepOf(d *modelv1.Deployment, name string) *modelv1.DeploymentStep {
	for _, step := range d.GetSteps() {
		if step.GetName() == name {
			return step
		}
	}
	return nil
}

// isStored reports whether the record says that the service has got the settings of the step.
func isStored(step *modelv1.DeploymentStep) bool {
	state := step.GetStatus().GetState()
	return state >= modelv1.StepState_STEP_STATE_STARTED && state <= modelv1.StepState_STEP_STATE_FAILED
}

func targetTemplate(snap *store.Snapshot, service string) *modelv1.TaskTemplate {
	svc := snap.ServiceByName(service)
	return snap.Revision(id.Of(svc.GetId()), svc.GetTarget()).GetTemplate()
}

// releaseIn returns the value of the only variable.
func releaseIn(t *modelv1.TaskTemplate) string {
	return strings.TrimPrefix(strings.Join(t.GetContainer().GetEnv(), ""), "V=")
}

// deployments returns all deployments so far, the oldest first.
func (r *stackRules) deployments() (all []*modelv1.Deployment) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, number := range slices.Sorted(maps.Keys(r.records)) {
		all = append(all, r.records[number])
	}
	return all
}

// notef adds a step of the test to the trace.
func (r *stackRules) notef(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.tracef(format, args...)
}

func (r *stackRules) tracef(format string, args ...any) {
	if r.fault == "" {
		r.trace = append(r.trace, fmt.Sprintf("t=%v ", time.Since(r.c.log.began))+fmt.Sprintf(format, args...))
	}
}

// faultf keeps the first fault. Later ones often follow from it.
func (r *stackRules) faultf(format string, args ...any) {
	if r.tracef(format, args...); r.fault == "" {
		r.fault = fmt.Sprintf(format, args...)
	}
}

// report fails the test if a rule was broken, and logs the trace of a test that has failed.
func (r *stackRules) report() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.fault != "" {
		r.c.t.Errorf("broken rule: %s", r.fault)
	}
	if r.c.t.Failed() {
		r.c.t.Logf("the trace:\n%s", strings.Join(r.trace, "\n"))
	}
}
