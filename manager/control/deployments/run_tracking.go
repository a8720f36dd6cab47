package deployments

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/convergence"
	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/invariant"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// track begins to follow the service of a step that has started.
func (r *run) track(i int) {
	status := r.statuses[i]
	t := convergence.TrackerOfStep(r.d.GetSteps()[i].GetName(), status)
	t.Verify = func(view *controlv1.ServiceView) error { return r.verify(status, view.GetService()) }
	r.trackers[i], r.stale[id.Of(status.GetObject())] = t, true
}

// verify returns an error if a service has other containers or other data than its step has given it. It may have new versions of
// external secrets and configs. The run of a job counts only with such containers.
func (r *run) verify(step *modelv1.StepStatus, svc *modelv1.Service) error {
	revisions := []uint64{svc.GetTarget()}
	if last := servicemode.LastRun(svc); last != nil && !step.GetGoal().GetNoRun() {
		revisions = append(revisions, last.GetRevision())
	}
	for i, revision := range revisions {
		t := templateOf(r.snap, svc, revision)
		if revision == step.GetNumber() || t == nil {
			continue
		}
		if other := r.stack.oldVersions(t, t); len(other) > 0 && i == 0 {
			return fmt.Errorf("another deployment, a rotation or a rollback has given it other data of %s than the files have", other[0].fileName)
		}
		if !bytes.Equal(settingsHash(t), step.GetSettingsHash()) {
			return errors.New("another update or a rollback has replaced the settings of the files")
		}
	}
	return nil
}

// settingsHash identifies a template apart from forced restarts and the versions of its secrets and configs. The revision of a step can
// be deleted before the step has ended.
func settingsHash(t *modelv1.TaskTemplate) []byte {
	data, err := proto.MarshalOptions{Deterministic: true}.Marshal(filespec.WithoutVersions(t))
	invariant.Check(err == nil, "a stored template cannot be encoded")
	sum := sha256.Sum256(data)
	return sum[:16]
}

func (r *run) trackedServices() (services []id.ID) {
	for i, t := range r.trackers {
		if t.IsOpen() {
			services = append(services, id.Of(r.statuses[i].GetObject()))
		}
	}
	return services
}

// noteChanges marks the services that have changed, and reports whether the run must look again.
func (r *run) noteChanges(changes []store.Change, reset bool) bool {
	for _, c := range changes {
		switch c.Kind {
		case store.KindService:
			r.stale[c.ID()] = true
		case store.KindTask:
			r.stale[c.Service] = true
		default:
			reset = true
		}
	}
	if reset {
		r.markStale(func(*convergence.Tracker) bool { return true })
	}
	return len(r.stale) > 0
}

func (r *run) markStale(matches func(*convergence.Tracker) bool) {
	for i, t := range r.trackers {
		if matches(t) {
			r.stale[id.Of(r.statuses[i].GetObject())] = true
		}
	}
}

// nextLook returns when the monitoring of a service is over, or the interval after the last look at all.
func (r *run) nextLook(lookedAt time.Time) time.Time {
	next := lookedAt.Add(lookInterval)
	for _, t := range r.trackers {
		if at := t.StableAt(); t.IsOpen() && !at.IsZero() && at.Before(next) {
			next = at
		}
	}
	return next
}

// look updates the steps that have started.
func (r *run) look(ctx context.Context) {
	for i := range r.trackers {
		r.lookAt(ctx, i, r.stale[id.Of(r.statuses[i].GetObject())])
	}
	clear(r.stale)
}

// lookAt updates one step. Unless hasChanged, only the time has passed.
func (r *run) lookAt(ctx context.Context, i int, hasChanged bool) {
	t, status, now := r.trackers[i], r.statuses[i], time.Now()
	if hasChanged || t.IsOpen() && !t.StableAt().IsZero() && !now.Before(t.StableAt()) { // the end of the monitoring needs the present state
		if snap := r.control.DB().Snapshot(); r.snap == nil || snap.Index() != r.snap.Index() || now.Sub(r.snapAt) >= lookInterval/2 {
			r.snap, r.snapAt, r.statusOf = snap, now, r.control.Statuses(ctx, snap, r.pulls)
		}
		t.Observe(r.statusOf(id.Of(status.GetObject())), now)
		if report := t.Report(); report.Done > r.mostDone[i] || servicemode.IsJob(report.Service.GetSpec()) && isWorking(report) {
			policy := rollout.Of(report.Service).Policy // the next progress is not due before these waits
			r.mostDone[i] = max(r.mostDone[i], report.Done)
			r.progress(time.Duration(policy.GetMonitor()) + time.Duration(policy.GetDelay()))
		}
	}
	t.Settle(now)
	state, cause := stepStarted, error(nil)
	outcome := t.Outcome()
	switch {
	case outcome.Fault != nil:
		state, cause = stepFailed, outcome.Fault
	case outcome.Partial != nil:
		state, cause = stepPartial, outcome.Partial
	case t.IsStable():
		state = stepDone
	}
	isFinal := state == stepFailed || state != stepStarted && servicemode.IsJob(t.Report().Service.GetSpec()) // a later run is not this one
	if isFinal {
		delete(r.trackers, i)
	}
	if state == status.GetState() {
		return
	}
	next := withState(status, state, "", "")
	if errors.As(cause, new(*convergence.RunError)) { // a run by hand would not continue the deployment
		next = withState(status, state, cause.Error(), `"ctl service logs `+t.Name+`" shows why; the next deployment runs the job again`)
	} else if errors.Is(cause, convergence.ErrRemoved) {
		next = withState(status, state, cause.Error(), "deploy the stack again")
	} else if cause != nil {
		next = withState(status, state, cause.Error(), convergence.HintOf(cause, t.Name))
	}
	if outcome.Warning != "" && !slices.Contains(next.GetWarnings(), outcome.Warning) {
		next.Warnings = append(next.Warnings, outcome.Warning)
	}
	next.Canaries = rollout.Of(t.Report().Service).Canaries > 0
	r.set(i, next)
}

// isWorking reports whether a job has a task that runs, and none that has failed.
func isWorking(r *convergence.Report) bool { return r.Status.GetRunning() > 0 && r.Failure() == "" }
