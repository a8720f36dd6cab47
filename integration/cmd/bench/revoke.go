package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/containerd/errdefs"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/internal/wait"
)

// An revocation is one way to revoke an identity. The identity has open streams at each manager
// and makes further requests there.
type revocation struct {
	name     string // the command that a user types
	dial     func(address string) (*grpc.ClientConn, error)
	streams  []attempt
	requests []request
	revoke   func(context.Context) error
}

// An attempt opens a stream at a manager. next reads until the stream ends. It is nil for
// a call with a single response.
type attempt func(ctx context.Context, at *grpc.ClientConn, to *process) (next func() error, err error)

// A request is an attempt that is repeated until it is refused.
type request struct {
	refused string // the event that the refusal shows
	attempt
}

// revoke revokes identities in every possible way. It measures how long each manager
// takes to close open streams and refuse requests. Managers are demoted less often than
// others are revoked, because removing a vote takes seconds.
func revoke(ctx context.Context, env *environment) error {
	trials := max(1, min(env.pace.trials, env.agents/2))
	ide, err := env.prepareIdentities(ctx, trials)
	if err != nil {
		return err
	}
	for _, way := range []struct {
		next  func(context.Context, int) (*revocation, error)
		times int
	}{{ide.nodeToRemove, trials}, {ide.nodeToRevoke, trials}, {ide.userToRemove, trials}, {ide.managerToDemote, env.pace.hosts}} {
		for i := range way.times {
			rev, err := way.next(ctx, i)
			if err == nil {
				err = env.measureRevocation(ctx, rev, ide.managers)
			}
			if err != nil {
				return fmt.Errorf("trial %d: %w", i+1, err)
			}
		}
	}
	return nil
}

// measureRevocation revokes an identity and records when each manager enforced that.
func (env *environment) measureRevocation(ctx context.Context, rev *revocation, managers []*process) error {
	late := fmt.Errorf("%s: not enforced on every manager after %v", rev.name, waitTimeout)
	ctx, stop := context.WithTimeoutCause(ctx, waitTimeout, late)
	defer stop()
	g, watching := errgroup.WithContext(ctx)
	var all []*end
	for _, m := range managers {
		ends, hangUp, err := rev.open(watching, m)
		defer hangUp()
		if err != nil {
			return fmt.Errorf("%s: open the streams at %s: %w", rev.name, m.address, err)
		}
		all = append(all, ends...)
	}
	for _, e := range all {
		g.Go(func() error {
			err := e.await(watching)
			e.at = time.Now()
			return err
		})
	}
	asked := time.Now()
	err := rev.revoke(ctx)
	answered := time.Now()
	if err != nil {
		stop() // ends the waiting goroutines
		return errors.Join(fmt.Errorf("%s: %w", rev.name, err), g.Wait())
	}
	if err := g.Wait(); err != nil {
		return errors.Join(fmt.Errorf("%s: %w", rev.name, err), context.Cause(ctx))
	}
	env.record(rev.name+answeredIn, "ms", plain, millis(answered.Sub(asked)))
	for _, e := range all {
		env.record(rev.name+": "+e.what+afterRequest, "ms", plain, millis(e.at.Sub(asked)))
		env.record(rev.name+": "+e.what+afterAnswer, "ms", plain, millis(max(0, e.at.Sub(answered))))
	}
	return nil
}

// An end is the end of one stream or request at one manager.
type end struct {
	what  string // the event that it shows
	await func(context.Context) error
	at    time.Time
}

// open opens the streams at a manager and returns the ends to wait for. Each stream has
// its own connection, because closing one stream must not hide that another is still
// accepted.
func (rev *revocation) open(ctx context.Context, m *process) (ends []*end, hangUp func(), err error) {
	var all []*grpc.ClientConn
	hangUp = func() {
		for _, cc := range all {
			_ = cc.Close() // the connection is not used again
		}
	}
	dial := func() (*grpc.ClientConn, error) {
		cc, err := rev.dial(m.address)
		if err == nil {
			all = append(all, cc)
		}
		return cc, err
	}
	for _, open := range rev.streams {
		cc, err := dial()
		if err != nil {
			return nil, hangUp, err
		}
		next, err := open(ctx, cc, m)
		if err != nil {
			return nil, hangUp, err
		}
		ends = append(ends, &end{what: streamsCut, await: func(context.Context) error { return untilCut(next) }})
	}
	for _, r := range rev.requests {
		cc, err := dial()
		if err != nil {
			return nil, hangUp, err
		}
		ends = append(ends, &end{what: r.refused, await: func(ctx context.Context) error { return r.untilRefused(ctx, cc, m) }})
	}
	return ends, hangUp, nil
}

// untilCut reads until the stream ends.
func untilCut(next func() error) error {
	for {
		err := next()
		switch {
		case err == nil:
		case denied(err) || errdefs.IsUnavailable(err): // a closed connection also counts
			return nil
		default:
			return fmt.Errorf("the open stream ended for another reason: %w", err)
		}
	}
}

// askEvery is the interval between requests to each manager.
const askEvery = 2 * time.Millisecond

// untilRefused repeats the request until the manager denies permission.
func (r request) untilRefused(ctx context.Context, at *grpc.ClientConn, to *process) error {
	for {
		once, stop := context.WithCancel(ctx)
		_, err := r.attempt(once, at, to)
		stop()
		if denied(err) {
			return nil
		}
		if !wait.Sleep(ctx, askEvery) {
			return errors.Join(ctx.Err(), err)
		}
	}
}

func denied(err error) bool { return errdefs.IsPermissionDenied(err) || errdefs.IsUnauthorized(err) }

func millis(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

// The measured events after a revocation, and the metric names for their times.
const (
	callsRefused = "new calls refused"
	readsRefused = "data keys refused"
	raftRefused  = "votes and appends refused"
	streamsCut   = "open streams cut"

	answeredIn   = " answered"
	afterRequest = ", after the request"
	afterAnswer  = ", after the answer"
)

// revocationRows returns the figures of an act, with the targets for its events. Every
// manager must enforce a revocation within a second of the request.
func revocationRows(name string, things ...string) map[string]target {
	rows := map[string]target{name + answeredIn: none}
	for _, what := range things {
		figure := name + ": " + what
		rows[figure+afterAnswer], rows[figure+afterRequest], rows[worstOf+figure+afterRequest] = none, none, atMost(1000)
	}
	return rows
}
