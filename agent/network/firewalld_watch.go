package network

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/skep-project/skep/agent/network/hostfirewall/firewalld"
	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/internal/wait"
)

const (
	// firstPassWait limits how long the first containers of a router wait for its zone of firewalld. After that, they start without it.
	firstPassWait = 5 * time.Second
	// lastReleaseTimeout limits how long the end of the daemon waits for firewalld, if the router has just ended.
	lastReleaseTimeout = 3 * time.Second
	// statusTimeout limits how long a check waits for firewalld, because a manager waits only 4 s for the whole check.
	statusTimeout = 2 * time.Second
)

// A zoneKeeper is a [firewalld.Keeper], except in tests.
type zoneKeeper interface {
	Pass(context.Context) error
	Release(context.Context) error
	Status(context.Context) firewalld.Status
}

// A firewalldWatch keeps the link to the router in its zone of firewalld. It has a goroutine of its own, because firewalld does not
// answer while it reloads, and can hang. Only run and step must not be called concurrently.
type firewalldWatch struct {
	keeper zoneKeeper
	host   string // the path of the namespace
	log    *slog.Logger
	look   pacedLook
	logged string // the last error of a pass that was logged; empty after a success

	mu sync.Mutex // guards the fields below; held for memory only
	// first is the first pass for the current router; nil: there is no router.
	first *firstPass
	// mustRelease is true if the link may still be in its zone after the end of a router.
	mustRelease bool
}

// A firstPass lets containers wait for the zone.
type firstPass struct {
	deadline time.Time
	ended    chan struct{} // closed by end
	end      func()
}

func newFirewalldWatch(cfg Config) *firewalldWatch {
	return &firewalldWatch{
		keeper: cmp.Or[zoneKeeper](cfg.zoneKeeper, &firewalld.Keeper{Link: firewalld.RouterLink(cfg.RunDir)}),
		host:   cfg.hostNamespace(), log: cfg.Log, look: newPacedLook(),
	}
}

// follow tells the watch whether the router has existed before a change, and whether it exists now. It never blocks.
func (w *firewalldWatch) follow(hadRouter, hasRouter bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case hasRouter && w.first == nil:
		ended := make(chan struct{})
		w.first, w.mustRelease = &firstPass{time.Now().Add(firstPassWait), ended, sync.OnceFunc(func() { close(ended) })}, false
	case !hasRouter && (hadRouter || w.first != nil):
		w.first, w.mustRelease = nil, true
	}
	w.wake()
}

// wake makes run ask firewalld again if the rules of the host have changed. It never blocks.
func (w *firewalldWatch) wake() { wait.Notify(w.look.events) }

// awaitZone returns when the first pass has ended, or has taken firstPassWait.
func (w *firewalldWatch) awaitZone(ctx context.Context) {
	first, _ := w.goal()
	if first == nil {
		return
	}
	ctx, stop := context.WithDeadline(ctx, first.deadline)
	defer stop()
	select {
	case <-first.ended:
	case <-ctx.Done():
	}
}

// run changes firewalld until ctx ends. It pauses after each step and not before, because containers wait for the first one.
func (w *firewalldWatch) run(ctx context.Context) {
	defer func() { // the next Manager does not know that there was a router
		last, stop := context.WithTimeout(context.WithoutCancel(ctx), lastReleaseTimeout)
		defer stop()
		w.release(last)
	}()
	for {
		select {
		case <-ctx.Done():
			return
		case <-w.look.events:
		}
		w.look.beginLook(time.Now())
		w.step(ctx)
		w.look.endLook(time.Now())
		if !wait.Sleep(ctx, w.look.delay(time.Now())) {
			return
		}
	}
}

// step puts the link into its zone, or takes it out.
func (w *firewalldWatch) step(ctx context.Context) {
	first, _ := w.goal()
	if first == nil {
		w.release(ctx)
		return
	}
	w.pass(ctx)
	first.end()
}

func (w *firewalldWatch) goal() (first *firstPass, mustRelease bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.first, w.mustRelease
}

// release takes the link out of its zone, if that is due. It only logs a failure, so that a node can leave while firewalld hangs.
func (w *firewalldWatch) release(ctx context.Context) {
	if _, mustRelease := w.goal(); !mustRelease {
		return
	}
	if err := netns.Do(w.host, func() error { return w.keeper.Release(ctx) }); err != nil {
		w.log.LogAttrs(ctx, slog.LevelWarn, "firewalld keeps the settings for containers until its next reload", slog.Any("err", err))
	}
	if ctx.Err() == nil {
		w.mu.Lock()
		w.mustRelease = false
		w.mu.Unlock()
	}
}

// pass logs each failure once. The next update of the router causes another attempt.
func (w *firewalldWatch) pass(ctx context.Context) {
	err := netns.Do(w.host, func() error { return w.keeper.Pass(ctx) })
	if err == nil {
		w.logged = ""
	} else if err.Error() != w.logged && ctx.Err() == nil {
		w.logged = err.Error()
		w.log.LogAttrs(ctx, slog.LevelWarn, "cannot configure firewalld, so containers may not reach other machines; will retry", slog.Any("err", err))
	}
}

// status examines firewalld for a check.
func (w *firewalldWatch) status(ctx context.Context) (status firewalld.Status) {
	ctx, stop := context.WithTimeout(ctx, statusTimeout)
	defer stop()
	if err := netns.Do(w.host, func() error {
		status = w.keeper.Status(ctx)
		return nil
	}); err != nil {
		status.Err = err
	}
	return status
}
