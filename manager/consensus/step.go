package consensus

import (
	"context"
	"log/slog"
	"time"
)

// maxLateTicks is the maximum number of late ticks delivered at once. More would cause an
// election after a pause of the process.
const maxLateTicks = 3

// step is the goroutine that owns the core. It does no disk I/O.
func (r *Runner) step(ctx context.Context) error {
	pace := r.cfg.Tick
	ticker := time.NewTicker(pace)
	defer ticker.Stop()
	last := time.Now()
	for {
		if now := r.tickInterval(); now != pace {
			if now > pace && time.Since(last) < now { // a longer time is a pause, which tick must see
				last = time.Now() // each interval then contains the same number of ticks
			}
			pace = now
			ticker.Reset(pace)
		}
		ticked := false
		select {
		case <-ctx.Done():
			return nil
		case <-r.inbox.wake:
		case <-ticker.C:
			now := time.Now()
			r.stats.lastTick.Store(now.UnixNano())
			last = r.tick(last, now, pace)
			ticked = true
		}
		r.processInbox(r.inbox.take(r.core.Full()))
		r.coreApplied.raise(r.core.applied)
		if r.logErr.Load() != nil {
			continue
		}
		out := r.core.Flush(r.cfg.Clock().UnixNano())
		if err := r.core.Failed(); err != nil {
			return err
		}
		r.queueOutput(out)
		if ticked {
			r.published.ticks += min(int(pace/r.cfg.Tick), heartbeatTicks)
		}
		if out.StatusChanged || r.published.ticks >= publishTicks || r.core.digest() != r.published.digest {
			r.publishStatus(r.core)
		}
	}
}

// tickInterval returns the interval at which the core receives ticks. Each wake-up costs CPU time. A leader
// acts only when a heartbeat is due, so it receives the ticks of one heartbeat at once. Without other members it has no
// heartbeats to send, and receives more.
func (r *Runner) tickInterval() time.Duration {
	switch {
	case r.core.soleMember():
		return maxLateTicks * r.cfg.Tick
	case r.core.leaderReady():
		return heartbeatTicks * r.cfg.Tick
	}
	return r.cfg.Tick
}

// publishTicks is the maximum age, in ticks, of the less urgent parts of the published
// status, such as progress and commit index.
const publishTicks = 4

// publishedStatus describes the published status.
type publishedStatus struct {
	digest statusDigest
	ticks  int // ticks since it was published
}

// tick delivers the ticks that are due since last, and returns the time of the newest
// one. pace is the interval of the calls: only what exceeds it is late.
func (r *Runner) tick(last, now time.Time, pace time.Duration) time.Time {
	if r.logErr.Load() != nil {
		return now
	}
	late := now.Sub(last)
	if late > contactTimeout {
		r.core.ResetContact()
	}
	n, most := int(late/r.cfg.Tick), int(pace/r.cfg.Tick)-1+maxLateTicks
	for range min(n, most) {
		r.core.Tick()
	}
	if n > most {
		return now
	}
	return last.Add(time.Duration(n) * r.cfg.Tick)
}

// processInbox passes queued work to the core. While the log cannot be written it steps nothing:
// the member must not vote or answer.
func (r *Runner) processInbox(w work) {
	for _, call := range w.calls {
		call(r.core)
	}
	if lost := r.logErr.Load(); lost != nil {
		for _, p := range w.proposals {
			p.complete(Result{Err: *lost})
		}
		for _, q := range w.reads {
			q.done <- Result{Err: *lost}
		}
		return
	}
	for _, a := range w.appended {
		if a.epoch == r.epoch {
			r.core.Appended(a.Append)
		}
	}
	for _, a := range w.applied {
		if a.epoch == r.epoch {
			r.core.Applied(a.apply, a.changes)
		}
	}
	for _, m := range w.messages {
		r.core.Step(m)
	}
	for _, p := range w.proposals {
		r.core.Propose(p)
	}
	for _, q := range w.reads {
		r.core.ReadIndex(q)
	}
	for _, q := range w.forget {
		r.core.Forget(q)
	}
}

// queueOutput distributes the core's work to the other goroutines and the transport.
func (r *Runner) queueOutput(out Output) {
	for _, a := range out.Append {
		r.appends.put(appendWork{Append: a, epoch: r.epoch})
	}
	for _, a := range out.Apply {
		r.applies.put(applyWork{apply: a, epoch: r.epoch})
	}
	if out.Snapshot {
		r.applies.put(applyWork{snapshot: true, epoch: r.epoch})
	}
	if len(out.Send) > 0 {
		r.cfg.Transport.Send(out.Send)
	}
}

// publishStatus publishes the core's status.
func (r *Runner) publishStatus(c *Core) {
	r.published.ticks, r.published.digest = 0, c.digest()
	s := c.Status()
	if lost := r.logErr.Load(); lost != nil {
		s = s.stopped(*lost)
	}
	if old, _ := r.statusWatch.get(); s.Leader != 0 && s.Leader != old.Leader {
		r.stats.leaderChanges.Inc()
	}
	r.statusWatch.set(s)
}

// fail removes this member from the quorum after a failed log write. It runs on the
// append goroutine and queues the rest for the step goroutine.
func (r *Runner) fail(ctx context.Context, err error) {
	lost := error(&logFailure{err})
	r.log.LogAttrs(ctx, slog.LevelError, "writing the log failed, this manager left the quorum until it succeeds", slog.Any("err", err))
	r.inbox.put(func(w *work) {
		w.calls = append(w.calls, func(c *Core) {
			if c.Transfer(reasonLogFailed) {
				r.cfg.Transport.Send(c.Flush(r.cfg.Clock().UnixNano()).Send)
			}
			r.logErr.Store(&lost)
			c.Abandon(lost)
			r.publishStatus(c)
		})
	})
}

// resume replaces the core by one for the reopened log.
func (r *Runner) resume(core *Core, era uint64) {
	r.inbox.put(func(w *work) {
		w.calls = append(w.calls, func(*Core) {
			r.core, r.epoch = core, era
			r.logErr.Store(nil)
			r.publishStatus(core)
		})
	})
}
