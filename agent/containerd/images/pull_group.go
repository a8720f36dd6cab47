package images

import (
	"context"
	"errors"
	"strings"
	"sync"
)

// errClosed ends the downloads when the runtime is closed.
var errClosed = errors.New("the runtime is being closed")

// pullGroup runs equal work once for all callers that need it, like singleflight. The work
// is cancelled when no caller waits for it any more.
type pullGroup struct {
	mu      sync.Mutex // guards the fields below; held for memory only
	running map[string]*pull
	closed  bool
	wg      sync.WaitGroup
}

type pull struct {
	done    chan struct{} // closed when err is final
	err     error
	waiters int
	cancel  context.CancelCauseFunc
}

// do runs work, or waits for running work with the same key, and returns its result.
func (g *pullGroup) do(ctx context.Context, key string, work func(context.Context) error) error {
	p, err := g.joinOrStart(ctx, key, work)
	if err != nil {
		return err
	}
	select {
	case <-p.done:
		return p.err
	case <-ctx.Done():
		g.leave(key, p, ctx.Err())
		return ctx.Err()
	}
}

func (g *pullGroup) joinOrStart(ctx context.Context, key string, work func(context.Context) error) (*pull, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return nil, errClosed
	}
	if p := g.running[key]; p != nil {
		p.waiters++
		return p, nil
	}
	if g.running == nil {
		g.running = map[string]*pull{}
	}
	// The context of the first caller must not end the work, because others may wait for
	// it.
	workCtx, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	p := &pull{done: make(chan struct{}), waiters: 1, cancel: cancel}
	g.running[key] = p
	g.wg.Go(func() {
		err := work(workCtx)
		cancel(nil)
		g.finish(key, p, err)
	})
	return p, nil
}

func (g *pullGroup) finish(key string, p *pull, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.running[key] == p {
		delete(g.running, key)
	}
	p.err = err
	close(p.done)
}

// leave ends a caller's wait. It cancels the work if no other caller waits; a later do
// starts new work.
func (g *pullGroup) leave(key string, p *pull, cause error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if p.waiters--; p.waiters > 0 {
		return
	}
	if g.running[key] == p {
		delete(g.running, key)
	}
	p.cancel(cause)
}

// runsOtherThan reports whether work runs whose key does not begin with prefix.
func (g *pullGroup) runsOtherThan(prefix string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	for key := range g.running {
		if !strings.HasPrefix(key, prefix) {
			return true
		}
	}
	return false
}

// close cancels all work and waits for its end.
func (g *pullGroup) close() {
	g.mu.Lock()
	g.closed = true
	for _, p := range g.running {
		p.cancel(errClosed)
	}
	g.mu.Unlock()
	g.wg.Wait()
}
