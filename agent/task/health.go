package task

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/health"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// awaitHealthy waits until the started container is healthy, unhealthy or has ended.
func (r *Runner) awaitHealthy(ctx context.Context) Outcome {
	found, err := r.ctrl.Health(ctx)
	if err != nil || found.Check == nil {
		return Outcome{Err: err}
	}
	return r.await(ctx, health.AwaitHealthy, nil)
}

// await waits until the container has ended or check has a result. Meanwhile it runs watch, which may be nil.
func (r *Runner) await(ctx context.Context, check func(context.Context, exec.Controller, health.Config) error, watch func(context.Context)) Outcome {
	cfg := health.Config{MustBeReachable: r.mustBeReachable, Log: r.log}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	cfg.OnAnswer = func(a modelv1.ProbeAnswer) { r.recordAnswer(ctx, a) }
	cfg.OnReadiness = func(withdrawn string) { r.recordReadiness(ctx, withdrawn) }
	var result error
	var all sync.WaitGroup
	panics := make(chan any, 2) // one for each goroutine
	start := func(f func()) {
		all.Go(func() {
			defer func() {
				if p := recover(); p != nil {
					panics <- p
					stop()
				}
			}()
			f()
		})
	}
	start(func() {
		if result = check(ctx, r.ctrl, cfg); result == nil || isUnhealthy(result) {
			stop()
		}
	})
	if watch != nil {
		start(func() { watch(ctx) })
	}
	exit, err := r.ctrl.Wait(ctx)
	stop()
	all.Wait()
	switch {
	case len(panics) > 0:
		panic(<-panics) // only this task fails
	case err == nil:
		return Outcome{Exit: &exit}
	case result == nil:
		return Outcome{}
	case isUnhealthy(result):
		return Outcome{Unhealthy: result.Error()}
	}
	return Outcome{Err: err}
}

// WatchPorts sets the TCP ports of the container for which the runner reports whether they listen only on loopback. The caller
// sets none for a task with a probe, because the probe gives the answer of that task.
func (r *Runner) WatchPorts(ports []uint32) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if slices.Equal(ports, r.ports) {
		return
	}
	r.ports = ports
	select {
	case r.portsChanged <- struct{}{}:
	default:
	}
}

// watchListeners records where the running container listens on the ports of WatchPorts.
func (r *Runner) watchListeners(ctx context.Context) {
	r.mu.Lock()
	known := r.answer
	r.mu.Unlock()
	health.WatchListeners(ctx, r.ctrl, health.Watch{
		Known: known, Changed: r.portsChanged, Log: r.log,
		OnAnswer: func(a modelv1.ProbeAnswer) { r.recordAnswer(ctx, a) },
		Ports: func() []uint32 {
			r.mu.Lock()
			defer r.mu.Unlock()
			return r.ports
		},
	})
}

// recordAnswer records where the container listens, or has answered its probe. The next state carries the answer.
// If the answer is new and no next state is due, recordAnswer reports the current state again.
func (r *Runner) recordAnswer(ctx context.Context, a modelv1.ProbeAnswer) {
	r.mu.Lock()
	r.answer = max(r.answer, a)
	staysStarting := r.mustBeReachable && a == modelv1.ProbeAnswer_PROBE_ANSWER_LOOPBACK
	report := a > r.status.GetProbeAnswer() && (r.status.GetState() == taskstate.Running || staysStarting)
	if report {
		r.status = proto.CloneOf(r.status)
		r.status.ProbeAnswer = a
	}
	status := r.status
	r.mu.Unlock()
	if report {
		r.report(ctx, status)
	}
}

// recordReadiness records why the container is withdrawn, or that it is not, and reports a change. A task that starts and is not
// withdrawn reports that with its next state.
//
// The first result of each runner counts as a change, and the clock sets the least sequence number. So the managers learn the
// truth also if the journal has missed the last change or was lost.
func (r *Runner) recordReadiness(ctx context.Context, withdrawn string) {
	r.mu.Lock()
	if r.readiness != nil && r.readiness.GetReason() == withdrawn {
		r.mu.Unlock()
		return
	}
	last := max(r.readiness.GetSequence(), r.status.GetReadiness().GetSequence())
	r.readiness = &modelv1.Readiness{Sequence: max(last+1, uint64(max(0, time.Now().UnixMilli()))), Withdrawn: withdrawn != "", Reason: withdrawn}
	report := withdrawn != "" || r.status.GetState() == taskstate.Running
	if report {
		r.status = taskstate.WithReadiness(r.status, r.readiness)
	}
	status := r.status
	r.mu.Unlock()
	if report {
		r.report(ctx, status)
	}
}

func isUnhealthy(err error) bool {
	var unhealthy health.UnhealthyError
	return errors.As(err, &unhealthy)
}

// setUnhealthy makes the runner stop the task.
func (r *Runner) setUnhealthy(reason string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.unhealthy = reason
}
