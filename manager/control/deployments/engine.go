package deployments

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/manager/control/nodes"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// An Engine carries out the deployments while its manager leads.
type Engine struct {
	// db has the whole state.
	db        *store.DB
	controlOf ControlOf
	records   records
	// woken makes Run look at the records in memory.
	woken chan struct{}

	mu   sync.Mutex // guards news
	news map[id.ID]*news
}

// A ControlOf returns the control server for some teams, or without any for the whole swarm. For a change, it waits for the rate of the
// teams, or returns an error.
type ControlOf func(ctx context.Context, teams []string, isChange bool) (Control, error)

// NewEngine returns the engine for the whole state.
func NewEngine(db *store.DB, controlOf ControlOf) *Engine {
	return &Engine{db: db, controlOf: controlOf, woken: make(chan struct{}, 1), news: map[id.ID]*news{}}
}

func (e *Engine) wake() {
	select {
	case e.woken <- struct{}{}:
	default:
	}
}

// Run carries out each running deployment, and concludes those that await a promotion. It returns when ctx ends.
func (e *Engine) Run(ctx context.Context, log *slog.Logger) error {
	defer e.records.lead()()
	w := e.db.Watch(store.Key{Kind: store.KindDeployment}, store.Key{Kind: store.KindService}, store.Key{Kind: store.KindUser}, store.Key{Kind: store.KindIssuer},
		store.Key{Kind: store.KindTeam}, store.Key{Kind: store.KindCluster})
	defer w.Close()
	var runs sync.WaitGroup
	defer runs.Wait()
	stops, hourly := map[id.ID]context.CancelFunc{}, time.NewTicker(time.Hour)
	defer hourly.Stop()
	for mayHaveOrphans := false; ; {
		changes, reset := w.Take()
		mayHaveOrphans = mayHaveOrphans || reset || slices.ContainsFunc(changes, func(c store.Change) bool { return c.Kind == store.KindTeam })
		var retry <-chan time.Time
		err := e.conclude(ctx)
		if err == nil && mayHaveOrphans {
			err = e.removeOrphans(ctx)
			mayHaveOrphans = err != nil
		}
		if err != nil && ctx.Err() == nil {
			log.LogAttrs(ctx, slog.LevelWarn, "cannot end or delete a deployment, retrying", slog.Any("err", err))
			retry = time.After(retryPause)
		}
		wanted := map[id.ID]bool{}
		for _, d := range e.records.open(e.db.Snapshot()) {
			x := id.Of(d.GetId())
			if wanted[x] = d.GetState() == running; wanted[x] && stops[x] == nil {
				var runCtx context.Context
				runCtx, stops[x] = context.WithCancel(ctx) //nolint:gosec,fatcontext // the loop below calls it
				runs.Go(func() { e.carryOut(runCtx, d, log) })
			}
		}
		for x, stop := range stops {
			if !wanted[x] {
				stop()
				delete(stops, x)
			}
		}
		e.endNews(wanted)
		select {
		case <-ctx.Done():
			e.endNews(nil)
			return nil
		case <-hourly.C:
			mayHaveOrphans = true
		case <-w.C():
		case <-e.woken:
		case <-retry:
		}
	}
}

// conclude ends the deployments whose user has lost the access, and those whose canaries were promoted or rolled back.
func (e *Engine) conclude(ctx context.Context) (err error) {
	snap := e.db.Snapshot()
	for _, d := range e.records.open(snap) {
		state, reason := cancelled, ""
		if d.GetState() == promotion {
			state, reason = afterCanaries(snap, d)
		} else if reason = lostAccess(snap, d); reason == "" {
			continue
		}
		if state != promotion {
			err = errors.Join(err, e.end(ctx, d, state, reason))
		}
	}
	return err
}

// end ends a deployment, unless its state has changed.
func (e *Engine) end(ctx context.Context, d *modelv1.Deployment, state modelv1.DeploymentState, reason string) error {
	return e.records.change(ctx, e.db, func(snap *store.Snapshot) (out edit, _ error) {
		if e.records.get(snap, d.GetId()).GetState() == d.GetState() {
			out.end(d, state, reason)
		}
		return out, nil
	})
}

// afterCanaries returns the state that the canaries give to a deployment that awaits their promotion.
func afterCanaries(snap *store.Snapshot, d *modelv1.Deployment) (modelv1.DeploymentState, string) {
	waits := false
	for _, step := range d.GetSteps() {
		status := step.GetStatus()
		if !status.GetCanaries() || !isApplied(status) {
			continue
		}
		svc := serviceOf(snap, status)
		isOwn := svc.GetTarget() == status.GetNumber() || svc.GetTarget() > status.GetNumber() && bytes.Equal(settingsHash(targetOf(snap, svc)), status.GetSettingsHash())
		if !isOwn {
			return cancelled, "the canaries of service " + step.GetName() + " were rolled back or replaced"
		}
		waits = waits || svc.GetTarget() != svc.GetCurrent() || rollout.Of(svc).InProgress
	}
	switch {
	case waits:
		return promotion, ""
	case slices.ContainsFunc(d.GetSteps(), func(s *modelv1.DeploymentStep) bool { return isPostponed(s.GetStatus()) }):
		return partial, "the canaries are promoted, and the other steps need another deployment"
	case len(d.GetUncheckedImages()) > 0:
		return partial, d.GetUncheckedImages()[0]
	}
	for _, step := range d.GetSteps() {
		if step.GetStatus().GetState() == stepPartial {
			return partial, step.GetStatus().GetMessage()
		}
	}
	return succeeded, ""
}

// isPostponed reports whether a change waits for a deployment after a promotion.
func isPostponed(s *modelv1.StepStatus) bool {
	return s.GetState() == stepPostponed && s.GetAction() != keeps
}

// news is what the run of a deployment has last seen. It never changes.
type news struct {
	// count differs from that of earlier news, and is not 0.
	count uint64
	pulls nodes.Progress
	// outdated is closed when there is later news, or the run has ended.
	outdated chan struct{}
}

// newsOf returns the latest news of a deployment.
func (e *Engine) newsOf(deployment id.ID) *news {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.news[deployment] == nil {
		e.news[deployment] = &news{count: 1, outdated: make(chan struct{})}
		e.wake() // Run deletes the news if the deployment has ended
	}
	return e.news[deployment]
}

// announce tells those who wait for a deployment that they should look again.
func (e *Engine) announce(deployment id.ID, pulls nodes.Progress) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if old := e.news[deployment]; old != nil {
		e.news[deployment] = &news{count: old.count + 1, pulls: pulls, outdated: make(chan struct{})}
		close(old.outdated)
	}
}

// endNews deletes the news of all deployments except the running ones.
func (e *Engine) endNews(isRunning map[id.ID]bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for x, n := range e.news {
		if !isRunning[x] {
			close(n.outdated)
			delete(e.news, x)
		}
	}
}
