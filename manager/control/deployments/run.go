package deployments

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/skep-project/skep/internal/convergence"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/wait"
	"github.com/skep-project/skep/manager/control/nodes"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// retryPause is the wait after an error that is no refusal.
	retryPause = time.Second
	// lookInterval is the longest time between two looks at a service that has not converged. The end of a crash loop comes without a change.
	lookInterval = time.Second
	// restFactor is how many times longer than a look at the services a run rests after it. So it takes at most a fifth of one core.
	restFactor = 4
	// stallTime is how long a deployment may go without progress. It then fails, so that its other steps do not start days later.
	stallTime = time.Hour
)

// A run carries out one deployment. It reads its state from the record, so any leader can continue it.
type run struct {
	engine *Engine
	// control has the scope of the deployer.
	control Control
	stack   *stack
	d       *modelv1.Deployment
	// statuses are those of the steps, and unsaved has the indexes of those that are newer than the record.
	statuses []*modelv1.StepStatus
	unsaved  map[int]bool
	// stepOf has the index of each service of the stack, by name. obstacles has the removals that must come before it.
	stepOf    map[string]int
	obstacles map[string][]int
	// causes has, for each step that was given up, the service that has failed or needs a promotion.
	causes map[int]string
	turn   uint32
	// stopping has the services of the stack that are being removed. It is nil until a step needs them.
	stopping []*modelv1.Service
	// isRefused is true after a refusal, which ends the deployment.
	isRefused bool

	// trackers follow the services of the steps that have started, by index. stale has the services that have changed since the last look.
	trackers map[int]*convergence.Tracker
	stale    map[id.ID]bool
	pulls    nodes.Progress
	// snap is the state of the last look, and statusOf describes its services.
	snap     *store.Snapshot
	snapAt   time.Time
	statusOf func(id.ID) *controlv1.WatchServiceStatusResponse
	// progressAt is the time from which stallTime counts.
	progressAt time.Time
	// mostDone has the highest number of slots of each step that have reached the goal, so that a crash loop is no progress.
	mostDone map[int]uint64
}

// carryOut runs a deployment until it has ended, or ctx ends. After an error, it begins again with the record.
func (e *Engine) carryOut(ctx context.Context, d *modelv1.Deployment, log *slog.Logger) {
	defer e.wake()
	for progressAt, mostDone := time.Now(), map[int]uint64{}; ; {
		r := &run{engine: e, progressAt: progressAt, mostDone: mostDone}
		err := r.run(ctx, d.GetId())
		if err == nil || errors.Is(err, errEnded) || ctx.Err() != nil {
			return
		}
		log.LogAttrs(ctx, slog.LevelWarn, "a step of a deployment failed, retrying", slog.String("stack", d.GetStack()), slog.Any("err", err))
		if progressAt = r.progressAt; time.Since(progressAt) > stallTime && e.end(ctx, d, failed, "the leader cannot store a change; its log has the cause") == nil {
			return
		}
		wait.Sleep(ctx, retryPause)
	}
}

func (r *run) run(ctx context.Context, deployment []byte) (err error) {
	if r.d, err = r.awaitObjects(ctx, deployment); err != nil {
		return err
	}
	if r.control, err = r.engine.controlOf(ctx, r.d.GetDeployer().GetTeams(), false); err != nil {
		return err
	}
	w := r.engine.db.Watch(store.Key{Kind: store.KindService}, store.Key{Kind: store.KindTask}, store.Key{Kind: store.KindNode}, store.Key{Kind: store.KindClusterVolume})
	defer w.Close()
	r.load()
	pulls, stopPulls, watched := make(chan nodes.Progress), func() {}, 0
	defer func() { stopPulls() }()
	for lookedAt := time.Now(); ; {
		began := time.Now()
		r.look(ctx)
		rest := restFactor * time.Since(began)
		if err := r.startSteps(ctx); err != nil {
			return err
		}
		if hasEnded, err := r.save(ctx); hasEnded || err != nil {
			return err
		}
		if len(r.trackers) != watched {
			stopPulls()
			stopPulls, watched = r.control.WatchPulls(ctx, pulls, r.trackedServices()...), len(r.trackers)
		}
		wait.Sleep(ctx, rest)
		for woken := false; !woken; {
			select {
			case <-ctx.Done():
				return context.Cause(ctx)
			case <-w.C():
				woken = r.noteChanges(w.Take())
			case r.pulls = <-pulls:
				r.engine.announce(id.Of(deployment), r.pulls)
			case <-time.After(time.Until(r.nextLook(lookedAt))):
				woken = true
			}
		}
		if time.Since(lookedAt) >= lookInterval {
			lookedAt = time.Now()
			r.markStale((*convergence.Tracker).IsOpen)
		}
	}
}

// awaitObjects returns the record when the request has stored its networks, secrets and configs.
func (r *run) awaitObjects(ctx context.Context, deployment []byte) (*modelv1.Deployment, error) {
	for timeout := time.After(objectsTime); ; {
		news := r.engine.newsOf(id.Of(deployment))
		d := r.engine.records.get(r.engine.db.Snapshot(), deployment)
		if d.GetState() != running {
			return nil, errEnded
		}
		if !slices.ContainsFunc(d.GetSteps(), func(s *modelv1.DeploymentStep) bool { return !isOfService(s) && isPending(s.GetStatus()) }) {
			return d, nil
		}
		select {
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case <-timeout:
			err := r.engine.end(ctx, d, failed, "the leader was lost before it had stored the networks, secrets and configs, and the client has not sent them again")
			return nil, errors.Join(err, errEnded)
		case <-news.outdated:
		}
	}
}

// load takes the progress from the record.
func (r *run) load() {
	r.stack = newStack(r.control, r.control.DB().Snapshot(), r.d)
	r.unsaved, r.stepOf, r.obstacles, r.causes = map[int]bool{}, map[string]int{}, map[string][]int{}, map[int]string{}
	r.trackers, r.stale = map[int]*convergence.Tracker{}, map[id.ID]bool{}
	for i, step := range r.d.GetSteps() {
		status := step.GetStatus()
		r.statuses, r.turn = append(r.statuses, status), max(r.turn, status.GetTurn())
		if step.GetService() != nil {
			r.stepOf[step.GetName()] = i
		}
		for _, name := range step.GetRemoval().GetObstructs() {
			r.obstacles[name] = append(r.obstacles[name], i)
		}
		isEndedJob := hasConverged(status) && servicemode.IsJob(step.GetService().GetSpec())
		if status.GetGoal() != nil && status.GetState() != stepFailed && !isEndedJob {
			r.track(i)
		}
	}
	for i, step := range r.d.GetSteps() { // the record has only the text of a cause
		if state := r.statuses[i].GetState(); state == stepSkipped || state == stepPostponed {
			v := r.judgeDependencies(step)
			r.causes[i] = v.failed + v.canary
		}
	}
}

// set gives a step another status, unless it has that already.
func (r *run) set(i int, status *modelv1.StepStatus) {
	old := r.statuses[i]
	if old.GetState() == status.GetState() && old.GetMessage() == status.GetMessage() && slices.Equal(old.GetWarnings(), status.GetWarnings()) {
		return
	}
	if isPending(old) && !isPending(status) {
		r.turn, status.Turn = r.turn+1, r.turn+1
		r.progress(0)
	}
	r.statuses[i], r.unsaved[i] = status, true
}

// progress records that a step or a service has come closer to its goal, and then needs a pause.
func (r *run) progress(pause time.Duration) {
	if at := time.Now().Add(pause); at.After(r.progressAt) {
		r.progressAt = at
	}
}

func (r *run) unsavedSteps() (all []*modelv1.StepProgress) {
	for _, i := range slices.Sorted(maps.Keys(r.unsaved)) {
		all = append(all, &modelv1.StepProgress{Step: uint32(i), Status: r.statuses[i]}) //nolint:gosec // an index
	}
	return all
}

// save stores the progress, and the result when there is one.
func (r *run) save(ctx context.Context) (hasEnded bool, err error) {
	state, reason := r.result()
	p := &modelv1.DeploymentProgress{Deployment: r.d.GetId(), Steps: r.unsavedSteps()}
	if hasEnded = state != running; hasEnded {
		p.State, p.Reason = state, reason
		method := controlv1.Control_DeployStack_FullMethodName
		if r.stack.isRollback {
			method = controlv1.Control_RollBackStack_FullMethodName
		}
		ctx = asDeployer(ctx, r.d.GetDeployer(), method) // the audit trail gets the result
	}
	if hasEnded || len(p.GetSteps()) > 0 {
		err = r.engine.records.advance(ctx, r.engine.db, p)
		clear(r.unsaved)
	}
	r.engine.announce(id.Of(r.d.GetId()), r.pulls)
	return hasEnded, err
}

// result returns the state of the deployment, and the reason for any other than running and succeeded.
func (r *run) result() (modelv1.DeploymentState, string) {
	first := func(matches func(*modelv1.StepStatus) bool) (i int, found bool) {
		i = slices.IndexFunc(r.statuses, matches)
		return i, i >= 0
	}
	in := func(state modelv1.StepState) func(*modelv1.StepStatus) bool {
		return func(s *modelv1.StepStatus) bool { return s.GetState() == state }
	}
	describe := func(i int) string { return "service " + r.d.GetSteps()[i].GetName() }
	if i, found := first(in(stepRefused)); found {
		return failed, r.statuses[i].GetMessage()
	}
	if i, found := first(func(s *modelv1.StepStatus) bool { return isPending(s) || s.GetState() == stepStarted }); found {
		if time.Since(r.progressAt) < stallTime {
			return running, ""
		}
		return failed, fmt.Sprintf("%s has not converged, and nothing has come closer to its goal for an hour", describe(i))
	}
	if i, found := first(in(stepFailed)); found {
		return failed, describe(i) + ": " + r.statuses[i].GetMessage()
	}
	if i, found := first(func(s *modelv1.StepStatus) bool { return s.GetCanaries() && isApplied(s) }); found {
		return promotion, describe(i) + " has canaries"
	}
	if i, found := first(in(stepPartial)); found {
		return partial, r.statuses[i].GetMessage()
	}
	if unchecked := r.d.GetUncheckedImages(); len(unchecked) > 0 {
		return partial, unchecked[0]
	}
	if i, found := first(isPostponed); found { // the promotion came before the end
		return partial, describe(i) + " needs another deployment, because it has waited for a promotion"
	}
	return succeeded, ""
}
