package deployments

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/servicespec"
	"github.com/skep-project/skep/internal/servicestatus"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/orchestrate"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// startSteps starts, postpones or gives up each step that needs no further wait. So a service that is slow or fails delays only
// those that depend on it. It stops at a refusal.
func (r *run) startSteps(ctx context.Context) error {
	var removals []int
	r.stopping = nil
	for i, step := range r.d.GetSteps() {
		if !isPending(r.statuses[i]) {
			continue
		}
		if step.GetRemoval() != nil {
			removals = append(removals, i)
		} else if err := r.decide(ctx, i); err != nil || r.isRefused {
			return err
		}
	}
	isOpen, hasFailed, canary := false, false, ""
	for i, s := range r.statuses {
		isOpen = isOpen || r.d.GetSteps()[i].GetRemoval() == nil && (isPending(s) || s.GetState() == stepStarted)
		if hasFailed = hasFailed || s.GetState() == stepFailed; s.GetCanaries() && isApplied(s) {
			canary = r.d.GetSteps()[i].GetName()
		}
	}
	for _, i := range removals {
		switch status, name := r.statuses[i], r.d.GetSteps()[i].GetName(); {
		case !isPending(status):
		case isOpen:
			r.wait(i)
		case hasFailed:
			r.set(i, withState(status, stepSkipped, fmt.Sprintf("service %s is not removed, because the deployment has not succeeded; if other tasks need its room: ctl service rm %[1]s", name), ""))
		case canary != "":
			r.set(i, withState(status, stepPostponed, "service "+name+" is not removed, because "+canary+hasCanary(canary), ""))
		default:
			if err := r.remove(ctx, i); err != nil || r.isRefused {
				return err
			}
		}
	}
	return nil
}

// wait records that the leader has looked at a step.
func (r *run) wait(i int) {
	if r.statuses[i].GetState() == stepNew {
		r.set(i, withState(r.statuses[i], stepWaiting, "", ""))
	}
}

// A verdict is the state of the dependencies of a step.
type verdict struct {
	// failed is a service whose failure prevents the step. Otherwise canary can be one whose promotion must come first.
	failed, canary string
	isOpen         bool
	// tolerated has the dependencies that have failed, and are not required.
	tolerated []string
}

func (r *run) judgeDependencies(step *modelv1.DeploymentStep) (v verdict) {
	for _, on := range slices.Concat(step.GetService().GetDependsOn(), step.GetOutsideUpdate().GetDependsOn()) {
		i := r.stepOf[on.GetService()]
		other, needsTasks, failed := r.statuses[i], on.GetCondition() != accepted, ""
		switch state := other.GetState(); {
		case state == stepSkipped:
			failed = r.causes[i]
		case state == stepFailed && needsTasks:
			failed = on.GetService()
		case state == stepPostponed: // a dependency that is not required counts too, because it has not failed
			v.canary = r.causes[i]
		case on.GetCondition() == healthy && r.isNewAndHealthy(i):
		case !isApplied(other), needsTasks && !hasConverged(other):
			v.isOpen = true
		case needsTasks && other.GetCanaries():
			v.canary = on.GetService()
		}
		if failed != "" && !on.GetOptional() {
			return verdict{failed: failed}
		}
		if failed != "" {
			v.tolerated = append(v.tolerated, failed)
		}
	}
	return v
}

// isNewAndHealthy reports whether a step has created a service whose tasks are all healthy, and whose dependents need not wait for
// the end of its monitoring.
func (r *run) isNewAndHealthy(i int) bool {
	t := r.trackers[i]
	if r.statuses[i].GetAction() != creates || t == nil || !t.IsUp() {
		return false
	}
	svc := t.Report().Service
	return !servicespec.MonitorsEachStep(r.snap.FeatureLevel(), svc.GetSpec(), targetOf(r.snap, svc))
}

// decide does what the dependencies of a step allow.
func (r *run) decide(ctx context.Context, i int) error {
	step, status := r.d.GetSteps()[i], r.statuses[i]
	v, message := r.judgeDependencies(step), ""
	switch {
	case v.failed != "":
		if status.GetAction() == creates {
			message = fmt.Sprintf("service %s is not created, because service %s has failed", step.GetName(), v.failed)
		} else if status.GetAction() == updates {
			message = fmt.Sprintf("service %s stays unchanged, because service %s has failed", step.GetName(), v.failed)
		}
		r.causes[i] = v.failed
		r.set(i, withState(status, stepSkipped, message, ""))
		return nil
	case v.canary != "":
		if status.GetAction() != keeps {
			message = "service " + step.GetName() + " is not deployed, because it depends on " + v.canary + ", which" + hasCanary(v.canary)
		}
		r.causes[i] = v.canary
		r.set(i, withState(status, stepPostponed, message, ""))
		return nil
	case v.isOpen:
		r.wait(i)
		return nil
	}
	for _, removal := range r.obstacles[step.GetName()] {
		if isPending(r.statuses[removal]) {
			if err := r.remove(ctx, removal); err != nil || r.statuses[removal].GetState() != stepDone {
				r.wait(i)
				return err
			}
		}
	}
	if writer := r.stoppingWriter(step); writer != "" {
		r.set(i, withState(status, stepWaiting, "service "+step.GetName()+" waits until the tasks of "+writer+" have stopped, because they write to the same data", ""))
		return nil
	}
	var warnings []string
	for _, name := range v.tolerated {
		warnings = append(warnings, fmt.Sprintf("service %s is deployed although service %s has failed, because the dependency is not required", step.GetName(), name))
	}
	const tries = 10 // after conflicts with other clients; the run then begins again
	for try := 1; ; try++ {
		err := r.start(ctx, i, warnings)
		if isConflict := errdefs.IsAborted(err) || errdefs.IsConflict(err); !isConflict || try == tries {
			return r.refuse(i, err)
		}
	}
}

// stoppingWriter returns a removed service of the stack that still writes to a host path of a step, or "". The scheduler already
// separates the writers of a volume.
func (r *run) stoppingWriter(step *modelv1.DeploymentStep) string {
	snap := r.control.DB().Snapshot()
	if r.stopping == nil {
		r.stopping = []*modelv1.Service{}
		for svc := range snap.Services() {
			if svc.GetRemoving() && stackOf(svc.GetSpec().GetLabels()) == r.d.GetStack() {
				r.stopping = append(r.stopping, svc)
			}
		}
	}
	isPath := func(m *modelv1.Mount) bool { return m.GetType() == modelv1.MountType_MOUNT_TYPE_BIND }
	for _, svc := range r.stopping {
		if !slices.ContainsFunc(takenMounts(snap, step.GetService(), serviceNamed(snap, step.GetName()), svc), isPath) {
			continue
		}
		for t := range snap.TasksByService(id.Of(svc.GetId())) {
			isDown := snap.Node(t.Node).GetStatus().GetState() == modelv1.NodeState_NODE_STATE_DOWN // it gets no new task either
			if t.Observed >= taskstate.Starting && !t.Terminal() && !isDown {
				return svc.GetSpec().GetName()
			}
		}
	}
	return ""
}

// refuse records err if it is a refusal, and otherwise returns it.
func (r *run) refuse(i int, err error) error {
	if !isRefusal(err) {
		return err
	}
	r.isRefused = true
	r.set(i, withState(r.statuses[i], stepRefused, err.Error(), rpc.HintOf(err)))
	return nil
}

// awaitsRun reports whether a step must wait for a run of its job, because half of a migration is worse than a late one. It does not
// wait for a run whose tasks fail or cannot start.
func (r *run) awaitsRun(ctx context.Context, snap *store.Snapshot, i int, job *modelv1.Service) bool {
	last := servicemode.LastRun(job)
	if last == nil || last.GetEndedAt() != 0 {
		return false
	}
	status := r.control.Statuses(ctx, snap, r.pulls)(id.Of(job.GetId())).GetService().GetStatus()
	if status.GetRunning() == 0 && status.GetState() != servicestatus.Progressing && !hasStartedTask(snap, job) {
		return false
	}
	if status.GetRunning() > 0 {
		r.progress(0)
	}
	r.set(i, withState(r.statuses[i], stepWaiting,
		fmt.Sprintf("job %s is still running; the deployment waits for the end of run %d, or for: ctl service rm %[1]s", job.GetSpec().GetName(), last.GetNumber()), ""))
	return true
}

// hasStartedTask reports whether a container of a job may be at work. The status does not count one whose node is out of contact.
func hasStartedTask(snap *store.Snapshot, job *modelv1.Service) bool {
	for t := range snap.TasksByService(id.Of(job.GetId())) {
		if t.Observed >= taskstate.Starting && !t.Terminal() && t.Desired <= taskstate.Running {
			return true
		}
	}
	return false
}

// errNewRun makes a step look again at a job whose schedule has started a run.
var errNewRun = fmt.Errorf("the job has another run: %w", errdefs.ErrAborted)

func hasOtherRun(a, b *modelv1.Service) bool {
	return servicemode.LastRun(a).GetNumber() != servicemode.LastRun(b).GetNumber()
}

// start compares the service of a step with the present state, and changes it.
func (r *run) start(ctx context.Context, i int, warnings []string) error {
	step, snap := r.d.GetSteps()[i], r.control.DB().Snapshot()
	old, c := serviceNamed(snap, step.GetName()), change{}
	switch outside := step.GetOutsideUpdate(); {
	case outside != nil:
		if old = liveService(snap, id.Of(outside.GetService())); old == nil {
			r.set(i, &modelv1.StepStatus{State: stepDone})
			return nil
		}
		c = r.stack.outsideChange(snap, old)
	case old != nil && stackOf(old.GetSpec().GetLabels()) != r.d.GetStack():
		return rpc.Errorf(errdefs.ErrAlreadyExists, "service %s exists, and is not in stack %s", step.GetName(), r.d.GetStack())
	default:
		c = r.stack.changeOf(ctx, snap, old, step.GetService())
	}
	if c.replacesRun && r.awaitsRun(ctx, snap, i, old) {
		return nil
	}
	status := &modelv1.StepStatus{State: stepStarted, Action: c.action(), Changes: storedChanges(c.action(), c.changes), Goal: c.goal, Canaries: c.canaries}
	before := portspec.All(old.GetSpec(), targetOf(snap, old))
	describe := func(snap *store.Snapshot, svc *modelv1.Service) {
		status.ClosedPorts = closedPorts(before, portspec.All(svc.GetSpec(), targetOf(snap, svc)))
		status.Object, status.Number, status.SettingsHash = svc.GetId(), svc.GetTarget(), settingsHash(targetOf(snap, svc))
	}
	if c.trial() == nil {
		describe(snap, old)
		r.set(i, status)
		r.track(i)
		r.lookAt(ctx, i, true) // its dependents can then start at once
		return nil
	}
	status.Warnings = warnings
	answered, err := r.send(ctx, c, func(tx *store.Tx, x id.ID) ([]*modelv1.StepProgress, error) {
		if old != nil && servicemode.IsJob(old.GetSpec()) && hasOtherRun(old, tx.Base().Service(x)) {
			return nil, errNewRun
		}
		if err := c.completeJob(tx, x); err != nil {
			return nil, err
		}
		if describe(tx.Snapshot, tx.Service(x)); c.action() != keeps && tx.Service(x) != tx.Base().Service(x) {
			status.Goal.Version = tx.Base().Index() + 1
		}
		recorded := proto.CloneOf(status)
		recorded.Turn = r.turn + 1
		return append(r.unsavedSteps(), &modelv1.StepProgress{Step: uint32(i), Status: recorded}), nil //nolint:gosec // an index
	})
	if err != nil {
		return r.explainMissingVersion(step, c, err)
	}
	status.Warnings, status.Goal.LimitFaults = append(status.Warnings, answered...), phrase.LimitFaults(answered)
	r.set(i, status)
	r.track(i)
	return r.saved(ctx, i, len(answered) > 0)
}

// saved is called after the transaction of step i has recorded the progress. hasMore is true if the step has changed since.
func (r *run) saved(ctx context.Context, i int, hasMore bool) error {
	defer r.engine.announce(id.Of(r.d.GetId()), r.pulls)
	if r.engine.db.Snapshot().Deployment(id.Of(r.d.GetId())) == nil { // the record is in memory
		defer clear(r.unsaved)
		return r.engine.records.advance(ctx, r.engine.db, &modelv1.DeploymentProgress{Deployment: r.d.GetId(), Steps: r.unsavedSteps()})
	}
	if clear(r.unsaved); hasMore {
		r.unsaved[i] = true
	}
	return nil
}

// completeJob does for a job what its request cannot express.
func (c change) completeJob(tx *store.Tx, x id.ID) error {
	svc := proto.CloneOf(tx.Service(x))
	if storesDeployments(tx.Snapshot) {
		svc.DeployedJob = c.job
	}
	if c.startsRun {
		orchestrate.StartRun(svc, 0, tx.Now().UnixNano())
	}
	if proto.Equal(svc, tx.Service(x)) {
		return nil
	}
	return tx.PutService(svc)
}

// send makes the request of a change, and returns its warnings.
func (r *run) send(ctx context.Context, c change, record func(*store.Tx, id.ID) ([]*modelv1.StepProgress, error)) ([]string, error) {
	if c.create != nil {
		r.stack.pinVersions(c.create.GetTemplate())
		ctx, control, err := r.engine.call(ctx, r.d, controlv1.Control_CreateService_FullMethodName, record)
		if err != nil {
			return nil, err
		}
		resp, err := control.CreateService(ctx, c.create)
		return resp.GetWarnings(), err
	}
	r.stack.pinVersions(c.update.GetTemplate())
	ctx, control, err := r.engine.call(ctx, r.d, controlv1.Control_UpdateService_FullMethodName, record)
	if err != nil {
		return nil, err
	}
	resp, err := control.UpdateService(ctx, c.update)
	return resp.GetWarnings(), err
}

// explainMissingVersion returns err, which is the error of a change. If a version of the deployment has lost its name, it returns an
// error that says so instead.
func (r *run) explainMissingVersion(step *modelv1.DeploymentStep, c change, err error) error {
	snap, template := r.control.DB().Snapshot(), c.update.GetTemplate()
	if c.create != nil {
		template = c.create.GetTemplate()
	}
	isNotFound := errdefs.IsNotFound(err)
	r.stack.references(template, func(name fileName, v version, _ *modelv1.FileReference) {
		if named := snap.NamedFile(name.kind, name.name); isNotFound && named != nil && id.Of(named.GetId()) != id.Of(v.id) {
			err = rpc.Errorf(errdefs.ErrFailedPrecondition, "service %s is not deployed, because another deployment or a rotation has just replaced the data of %s", step.GetName(), name)
		}
	})
	return err
}

// remove removes the service of a step, unless it is a job that is still running.
func (r *run) remove(ctx context.Context, i int) error {
	snap, x := r.control.DB().Snapshot(), id.Of(r.d.GetSteps()[i].GetRemoval().GetService())
	old, done := liveService(snap, x), withState(r.statuses[i], stepDone, "", "")
	done.ClosedPorts = portspec.All(old.GetSpec(), targetOf(snap, old))
	if stackOf(old.GetSpec().GetLabels()) != r.d.GetStack() { // it is gone, or has moved to another stack
		done.Action = keeps
		r.set(i, done)
		return nil
	}
	if r.awaitsRun(ctx, snap, i, old) {
		return nil
	}
	call, control, err := r.engine.call(ctx, r.d, controlv1.Control_RemoveService_FullMethodName, func(tx *store.Tx, _ id.ID) ([]*modelv1.StepProgress, error) {
		if hasOtherRun(old, tx.Base().Service(x)) {
			return nil, errNewRun
		}
		recorded := proto.CloneOf(done)
		recorded.Turn = r.turn + 1
		return append(r.unsavedSteps(), &modelv1.StepProgress{Step: uint32(i), Status: recorded}), nil //nolint:gosec // an index
	})
	if err == nil {
		_, err = control.RemoveService(call, &controlv1.RemoveServiceRequest{RequestId: newRequestID(), Ref: x.String()})
	}
	if errors.Is(err, errNewRun) {
		return nil
	}
	if err != nil {
		return r.refuse(i, err)
	}
	r.set(i, done)
	r.stopping = nil
	return r.saved(ctx, i, false)
}
