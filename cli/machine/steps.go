package machine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"golang.org/x/sync/errgroup"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/progress"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/wait"
)

var errInterrupted = errors.New("interrupted")

// A step is one part of the work on a host.
type step struct {
	name string
	do   func(context.Context) error
	// undo also takes back a step that has failed halfway. It is nil if there is nothing to take back.
	undo func(context.Context) error
}

// run runs steps in order. After an error or an interrupt, it undoes those that have begun, the last one first. It stops at the
// first one that it cannot undo: the swarm may need what the others have installed.
func (j *job) run(ctx context.Context, h *host, steps ...step) error {
	var begun []step
	for _, s := range steps {
		if s.undo != nil && ctx.Err() == nil {
			begun = append(begun, s)
		}
		if err := j.do(ctx, h, s.name, s.do); err != nil {
			return j.undo(context.WithoutCancel(ctx), h, begun, fmt.Errorf("%s: %w", h.name, err))
		}
	}
	return nil
}

func (j *job) undo(ctx context.Context, h *host, begun []step, cause error) error {
	if len(begun) == 0 {
		return cause
	}
	for _, s := range slices.Backward(begun) {
		if err := j.do(ctx, h, "undo "+s.name, s.undo); err != nil {
			hint := `the host may keep Skep, and the swarm its node: repeat the command, or use "ctl uninstall --purge" on the host and "ctl node rm"`
			if errors.Is(err, errNotLeft) {
				hint = `the swarm has no node for it; on the host, run "ctl swarm leave --force", and then repeat the command or run "ctl uninstall --purge" there`
			}
			return &iostreams.Error{Code: iostreams.ExitError, Err: fmt.Errorf("%w; then %s", cause, err.Error()), Hint: hint}
		}
	}
	if h.facts.format != "" && h.payload != nil && len(begun) > 1 {
		return fmt.Errorf("%w; the host keeps Skep, which it had before, possibly in the new version", cause)
	}
	return fmt.Errorf("%w; the changes were undone", cause)
}

// do runs one step within the time limit. Its error begins with the name.
func (j *job) do(ctx context.Context, h *host, name string, do func(context.Context) error) error {
	limited, stop := context.WithTimeout(ctx, j.limit)
	defer stop()
	err := ctx.Err()
	if h.status.begin(name); err == nil {
		err = do(limited)
	}
	switch detail := h.status.detail(); {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		err = errInterrupted
	case limited.Err() != nil && detail != "":
		err = fmt.Errorf("gave up after %v: %s", j.limit, detail)
	case limited.Err() != nil:
		err = iostreams.WithHint(fmt.Errorf("gave up after %v", j.limit), "use a longer --timeout")
	case strings.HasPrefix(err.Error(), name+": "): // the ctl of the host has named the step
		return err
	}
	return fmt.Errorf("%s: %w", name, err)
}

// await calls missing until it returns "", and shows its other results. Daemons restart meanwhile, so most errors are such results.
func (j *job) await(ctx context.Context, h *host, missing func() (string, error)) error {
	for {
		text, err := missing()
		switch {
		case err == nil && text == "":
			return nil
		case errdefs.IsNotFound(err), errdefs.IsPermissionDenied(err), errdefs.IsUnauthorized(err):
			return err
		case err == nil:
			h.status.explain(text)
		case ctx.Err() == nil:
			h.status.explain(err.Error())
		}
		if !wait.Sleep(ctx, j.s.Poll) {
			return ctx.Err()
		}
	}
}

// each runs work for all hosts, j.parallel at a time, and shows their status. It returns the error of each host.
func (j *job) each(ctx context.Context, hosts []*host, work func(*host) error) []error {
	errs := make([]error, len(hosts))
	done := make(chan struct{})
	go func() {
		defer close(done)
		var all errgroup.Group
		all.SetLimit(j.parallel)
		for i, h := range hosts {
			all.Go(func() error {
				defer h.status.begin("")
				errs[i] = work(h)
				return nil
			})
		}
		_ = all.Wait() // the errors are in errs
	}()
	j.show(ctx, hosts, done)
	return errs
}

// one runs steps on one host, and shows its status.
func (j *job) one(ctx context.Context, h *host, steps ...step) error {
	return j.each(ctx, []*host{h}, func(*host) error { return j.run(ctx, h, steps...) })[0]
}

const (
	// drawPause is the time between two looks at the status of the hosts.
	drawPause = 100 * time.Millisecond
	// maxLines limits the hosts on a terminal, which cannot redraw lines that have left it. Further ones are not shown.
	maxLines = 20
)

// show prints the status of the hosts until done is closed.
func (j *job) show(ctx context.Context, hosts []*host, done <-chan struct{}) {
	screen := progress.Screen{W: j.s.Err}
	screen.Width, _ = j.s.Terminal()
	defer screen.Draw(nil)
	tick := time.NewTicker(drawPause)
	defer tick.Stop()
	interrupt := ctx.Done()
	if ctx.Err() != nil {
		interrupt = nil // it was reported
	}
	for printed := make([]string, len(hosts)); ; {
		select {
		case <-done:
			return
		case <-interrupt:
			interrupt = nil
			screen.Draw(nil)
			j.s.Info("interrupted: the hosts end their steps; a second interrupt ends ctl at once")
		case <-tick.C:
		}
		var frame []progress.Line
		for i, h := range hosts {
			if line := h.status.line(h.name); line.Text != "" && (screen.Width > 0 && len(frame) < maxLines || screen.Width == 0 && line.Text != printed[i]) {
				frame, printed[i] = append(frame, line), line.Text
			}
		}
		if screen.Draw(frame); screen.Width == 0 {
			screen.End()
		}
	}
}

// A status says what happens on a host. It is safe for concurrent use.
type status struct {
	mu              sync.Mutex // guards the fields below
	step, text, bar string
}

func (s *status) begin(step string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.step, s.text, s.bar = step, "", ""
}

// explain sets what the step waits for.
func (s *status) explain(text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.text = rpc.OneLine(text, 300)
}

func (s *status) detail() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text
}

func (s *status) progress(bytes, total int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.bar = fmt.Sprintf(" %d of %d MB", bytes/1e6, total/1e6)
}

// line is empty between steps.
func (s *status) line(name string) progress.Line {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.step == "":
		return progress.Line{}
	case s.text != "":
		return progress.Line{Text: name + ": " + s.step + ": " + s.text}
	}
	return progress.Line{Text: name + ": " + s.step, Bar: s.bar}
}
