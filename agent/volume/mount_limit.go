package volume

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/skep-project/skep/internal/taskstate"
)

// mountTimeout limits the wait for the server of a network file system. After it the task is rejected, and the kernel
// continues to wait for minutes.
const mountTimeout = 20 * time.Second

// lateMounts contains the mounts for which no task waits any more. Nothing can interrupt them, so their goroutines outlive
// their callers. The zero value is ready to use.
type lateMounts struct {
	mu    sync.Mutex            // guards calls; held for memory only
	calls map[string]*mountCall // by name of the volume
}

// A mountCall is one attempt to mount a file system.
type mountCall struct {
	what     string // for errors
	deadline time.Time
	ended    chan struct{}
}

func (c *mountCall) timeoutError() error {
	return taskstate.Reject(fmt.Errorf("%s: no answer within %v", c.what, mountTimeout))
}

// limit returns the result of mount, unless mountTimeout passes or ctx ends before. Then the mount is late, and its undo runs
// when it has returned. undo is nil if mount has changed nothing. The caller holds the lock of the volume.
func (l *lateMounts) limit(ctx context.Context, name, what string, mount func(context.Context) (undo func(), err error)) error {
	call := &mountCall{what: what, deadline: time.Now().Add(mountTimeout), ended: make(chan struct{})}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	result, late := make(chan error), make(chan struct{})
	go func() {
		defer close(call.ended)
		undo, err := mount(ctx)
		select {
		case result <- err:
		case <-late:
			if undo != nil {
				undo()
			}
			l.set(name, nil)
		}
	}()
	var err error
	select {
	case err := <-result:
		return err
	case <-time.After(mountTimeout):
		err = call.timeoutError()
	case <-ctx.Done():
		err = ctx.Err()
	}
	l.set(name, call)
	close(late)
	return err
}

// await returns nil when a volume has no late mount. It rejects the task at the time limit of that mount.
func (l *lateMounts) await(ctx context.Context, name string) error {
	call := l.get(name)
	if call == nil {
		return nil
	}
	select {
	case <-call.ended:
		return nil
	case <-time.After(time.Until(call.deadline)):
		return call.timeoutError()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// get returns the late mount of a volume, or nil.
func (l *lateMounts) get(name string) *mountCall {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.calls[name]
}

// set sets the late mount of a volume; nil: it has none.
func (l *lateMounts) set(name string, call *mountCall) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if call == nil {
		delete(l.calls, name)
		return
	}
	if l.calls == nil {
		l.calls = map[string]*mountCall{}
	}
	l.calls[name] = call
}
