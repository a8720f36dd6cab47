package session

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/skep-project/skep/internal/wait"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
)

const (
	// quietRounds is the number of failed rounds before the first session that are not
	// logged: a manager that starts with its node is not elected yet.
	quietRounds = 3
	// warnRounds is the number of failed rounds after which the client logs a warning.
	warnRounds = 5
)

// helloTimeouts limits the wait for a manager's hello in each round. Later rounds wait
// longer, because a manager may have to catch up or to serve ten thousand agents at once.
// If all of them gave up early, none would get a session.
var helloTimeouts = wait.Backoff{First: 1500 * time.Millisecond, Max: 30 * time.Second}

// backoff has the pauses between rounds. In a round, the client tries every manager once without a pause.
var backoff = wait.Backoff{First: 50 * time.Millisecond, Max: 2 * time.Second}

// loop is the state of Run. Only Run's goroutine uses it.
type loop struct {
	*Client
	streams *sync.WaitGroup

	main  *managerStream // the current stream
	next  *managerStream // the stream that may replace main
	spare *managerStream // a stream that has ended, and whose connection the next one can use

	opened         bool            // there was a current stream since the start
	unconfirmed    bool            // main's heartbeats are not confirmed in time
	searchedAt     time.Time       // when that last began
	othersTried    bool            // since then, the client has dialled other managers
	othersAnswered bool            // and one of them has sent its hello in the last round
	overtaken      bool            // or in any round, so the leader may ignore main
	round          []*cav1.Manager // managers to try before the next pause
	rounds         int             // rounds without success
	retry          *time.Timer
	retryScheduled bool // retry is set
}

// Run keeps a session open until ctx ends. All its goroutines have ended when it returns.
func (c *Client) Run(ctx context.Context) error {
	var links sync.WaitGroup
	defer links.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	l := &loop{Client: c, streams: &links, retry: time.NewTimer(0)}
	defer l.retry.Stop()
	defer func() { l.spare.disconnect() }()
	c.setMain(nil)
	defer c.setMain(nil)
	l.retryScheduled = true
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-l.retry.C:
			l.retryScheduled = false
			l.tryNext(ctx)
		case <-c.recheck:
			l.rounds = 0
			if l.main == nil || l.outdated() {
				l.schedule(ctx)
			}
		case e := <-c.events:
			l.handle(ctx, e)
		}
	}
}

// handle handles an event of a stream. It ignores the events of replaced streams.
func (l *loop) handle(ctx context.Context, e event) {
	if e.kind == ended {
		l.release(e.stream)
	}
	if e.stream != l.main && e.stream != l.next {
		return
	}
	switch e.kind {
	case welcomed:
		l.cfg.Log.LogAttrs(ctx, slog.LevelDebug, "a manager answered", slog.String("manager", nodeOf(e.stream.manager)))
		if l.main == nil {
			l.promote(ctx)
		} else if !sameManager(e.stream.manager, l.main.manager) {
			l.othersAnswered, l.overtaken = true, true
		}
	case confirmed:
		l.confirmed(ctx, e.stream)
	case unconfirmed:
		l.handleUnconfirmed(ctx, e.stream)
	case ended:
		l.ended(ctx, e.stream, e.err)
	}
}

// release closes the connection of a stream that has ended, or keeps it for an attempt after a pause.
func (l *loop) release(k *managerStream) {
	refused := k == l.next && !k.welcomed() && !l.overtaken
	replaced := l.next == nil && l.main != nil && !sameManager(k.manager, l.main.manager)
	if (refused || replaced) && l.canReuse(k) {
		l.spare.disconnect()
		l.spare, l.round = k, nil
		return
	}
	k.disconnect()
}

// promote makes the next stream the current one.
func (l *loop) promote(ctx context.Context) {
	if l.main != nil {
		l.main.stop()
	}
	l.main, l.next, l.unconfirmed, l.opened = l.next, nil, false, true
	l.setMain(l.main)
	l.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "session opened", slog.String("manager", nodeOf(l.main.manager)),
		slog.String("address", l.main.manager.GetAddress()))
}

// confirmed handles the confirmation of a heartbeat of k. If k is the older of two streams, the newer one
// stays open until it is confirmed or fails: the leader may already have counted it, and then it ignores
// all later heartbeats of k.
func (l *loop) confirmed(ctx context.Context, k *managerStream) {
	if k == l.next {
		l.promote(ctx)
	}
	l.unconfirmed, l.round = false, nil
	l.checkSpare()
	if l.outdated() { // main goes on until the leader confirms next
		l.schedule(ctx)
		return
	}
	l.rounds = 0
	l.cancelRetry()
}

// outdated reports whether the current stream uses an old certificate, which managers
// accept only for a short time.
func (l *loop) outdated() bool { return l.main != nil && l.main.certificate != l.certificate() }

// handleUnconfirmed starts to look for another manager, because the leader does not confirm the
// heartbeats of k in time.
func (l *loop) handleUnconfirmed(ctx context.Context, k *managerStream) {
	if k == l.next && l.canReuse(k) {
		return
	}
	if k == l.next {
		k.stop()
		l.next = nil
		l.schedule(ctx)
		return
	}
	if !l.unconfirmed {
		l.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "the leader does not confirm this node's heartbeats, trying another connection",
			slog.String("manager", nodeOf(k.manager)))
		l.searchedAt, l.othersTried, l.othersAnswered, l.overtaken = time.Now(), false, false, false
	}
	l.unconfirmed = true
	if l.next == nil {
		l.schedule(ctx)
	}
}

// logEnd logs the end of a stream, and stores the error while there is no session.
func (l *loop) logEnd(ctx context.Context, k *managerStream, err error) {
	level := slog.LevelDebug
	if l.shouldLog(k) {
		level = slog.LevelInfo
	}
	attrs := []slog.Attr{slog.String("manager", nodeOf(k.manager)), slog.String("address", k.manager.GetAddress()), slog.Any("err", err)}
	if k == l.next && l.main != nil {
		l.cfg.Log.LogAttrs(ctx, level, "opening another session failed, keeping the current one", attrs...)
		return
	}
	l.cfg.Log.LogAttrs(ctx, level, "no session with a manager, will retry", attrs...)
	if l.main == nil && l.rounds >= quietRounds {
		l.setDisconnected(fmt.Errorf("%s: %w", k.manager.GetAddress(), err))
	}
}

// shouldLog reports whether to log the end of a stream: once per manager and loss.
func (l *loop) shouldLog(k *managerStream) bool {
	switch {
	case k != l.next:
		return true
	case l.main != nil:
		return l.rounds <= 1
	case !l.opened:
		return l.rounds == quietRounds
	}
	return l.rounds == 0
}

func (l *loop) ended(ctx context.Context, k *managerStream, err error) {
	if k == l.main && l.next.welcomed() { // main was replaced as planned, or next can replace it
		l.promote(ctx)
		return
	}
	l.logEnd(ctx, k, err)
	if k == l.next {
		l.next = nil
		l.schedule(ctx)
		return
	}
	l.main = nil
	l.setMain(nil)
	if l.next != nil {
		return // its welcome makes it the current stream
	}
	l.cancelRetry()
	if l.round == nil { // the session was confirmed, so the connection broke; the manager did not refuse it
		l.round = l.shuffled(k.manager)
	}
	l.schedule(ctx)
}

// schedule sets the timer for the next attempt, if one is needed: at once while the round
// has managers left, else after a pause.
func (l *loop) schedule(ctx context.Context) {
	if l.retryScheduled || l.next != nil || l.isStopAnnounced() {
		return
	}
	l.retryScheduled = true
	if len(l.round) > 0 {
		l.retry.Reset(0)
		return
	}
	pause := backoff.After(l.rounds + 1)
	l.retry.Reset(pause/2 + rand.N(pause/2+1))
	l.rounds++
	if l.rounds == warnRounds && l.main == nil {
		l.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "no manager answers, will retry; containers continue to run",
			slog.Int("managers", len(l.candidates())))
	}
}

func (l *loop) cancelRetry() {
	l.retry.Stop()
	l.retryScheduled = false
}

// tryNext opens a stream to the next manager of the round.
func (l *loop) tryNext(ctx context.Context) {
	if l.isStopAnnounced() || l.next != nil || (l.main != nil && !l.unconfirmed && !l.outdated()) {
		return
	}
	l.checkSpare()
	m := l.pick()
	if m == nil { // there is no manager to try
		l.schedule(ctx)
		return
	}
	streamCtx, stop := context.WithCancel(ctx)
	k := l.newStream(m, stop)
	if l.spare != nil {
		k.conn, k.certificate = l.spare.conn, l.spare.certificate
	}
	l.next, l.spare = k, nil
	timeout := helloTimeouts.After(l.rounds + 1)
	l.streams.Go(func() {
		err := k.run(streamCtx, timeout)
		stop()
		l.sendEvent(ctx, event{stream: k, kind: ended, err: err})
		if ctx.Err() != nil { // the loop has ended
			k.disconnect()
		}
	})
}

// pick returns the manager to try next, nil if there is none. If only the certificate is
// outdated, it returns the current manager, which knows what this node has applied.
func (l *loop) pick() *cav1.Manager {
	if l.spare != nil {
		return l.spare.manager
	}
	if l.main != nil && !l.unconfirmed {
		l.round = l.round[:0] // no other manager is needed, so the next attempt comes after a pause
		for _, m := range l.cfg.Worker.Managers().GetManagers() {
			if bytes.Equal(m.GetNode(), l.main.manager.GetNode()) {
				return m
			}
		}
		return l.main.manager
	}
	if len(l.round) == 0 {
		l.round = l.shuffled(nil)
	}
	if len(l.round) == 0 {
		return nil
	}
	m := l.round[0]
	l.round = l.round[1:]
	return m
}

// shuffled returns the managers in random order, to spread the agents over them. The manager
// just lost comes last. While main is open, its manager is omitted, unless no other one answers
// and main may be dead or ignored: then it comes first.
func (l *loop) shuffled(lost *cav1.Manager) []*cav1.Manager {
	all := l.candidates()
	rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	if lost != nil {
		slices.SortStableFunc(all, func(a, b *cav1.Manager) int { return lastIfSame(a, lost) - lastIfSame(b, lost) })
	}
	if l.main == nil {
		return all
	}
	others := slices.DeleteFunc(slices.Clone(all), func(m *cav1.Manager) bool { return sameManager(m, l.main.manager) })
	if alone := len(others) == 0 || l.othersTried && !l.othersAnswered; alone && (l.overtaken || !l.main.isConnected()) {
		return append([]*cav1.Manager{l.main.manager}, others...)
	}
	l.othersTried, l.othersAnswered = true, false
	return others
}

func lastIfSame(m, last *cav1.Manager) int {
	if sameManager(m, last) {
		return 1
	}
	return 0
}

func sameManager(a, b *cav1.Manager) bool {
	return bytes.Equal(a.GetNode(), b.GetNode()) && a.GetAddress() == b.GetAddress()
}
