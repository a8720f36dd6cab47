package images

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	remoteerrors "github.com/containerd/containerd/v2/core/remotes/errors"
	"github.com/containerd/errdefs"
)

func TestOnlyPassingErrorsAreRetried(t *testing.T) {
	t.Parallel()
	status := func(code int) error { return remoteerrors.ErrUnexpectedStatus{StatusCode: code} }
	var (
		reset       = &net.OpError{Op: "read", Net: "tcp", Err: syscall.ECONNRESET}
		unreachable = &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
		badGateway  = status(http.StatusBadGateway)
		begin       = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC) // of virtual time
	)
	for _, tt := range []struct {
		name      string
		errs      []error // of the attempts; the last one repeats
		receiving uint64  // how many attempts receive something
		deadline  time.Duration
		attempts  uint64
		atLeast   time.Duration
	}{
		{name: "one 502", errs: []error{badGateway, nil}, attempts: 2, atLeast: pullBackoff.First},
		{name: "one 429", errs: []error{rateLimit{}, nil}, attempts: 2, atLeast: pullBackoff.First},
		{name: "one reset", errs: []error{reset, nil}, attempts: 2},
		{name: "one short answer", errs: []error{io.ErrUnexpectedEOF, nil}, attempts: 2},
		{name: "a short Retry-After", errs: []error{rateLimit{until: begin.Add(maxPause)}, nil}, attempts: 2, atLeast: maxPause},
		{name: "a long Retry-After", errs: []error{rateLimit{until: begin.Add(maxPause + time.Second)}}, attempts: 1},
		{name: "always 502", errs: []error{badGateway}, attempts: maxAttempts, atLeast: 7500 * time.Millisecond},
		{name: "always 502, little time", errs: []error{badGateway}, deadline: 3400 * time.Millisecond, attempts: 3},
		{name: "resets with progress", errs: []error{reset}, receiving: 20, attempts: 19 + maxAttempts},
		{name: "a registry that restarts", errs: []error{reset, unreachable, unreachable, nil}, attempts: 4},
		{name: "unreachable after a layer", errs: []error{unreachable, nil}, receiving: 1, attempts: 2},
		{name: "unreachable", errs: []error{unreachable}, attempts: 1},
		{name: "no answer", errs: []error{timeoutError{}}, attempts: 1},
		{name: "a policy", errs: []error{status(http.StatusPreconditionFailed)}, attempts: 1},
		{name: "a refusal", errs: []error{status(http.StatusUnauthorized)}, attempts: 1},
		{name: "a login that expires after a layer", errs: []error{status(http.StatusUnauthorized)}, receiving: 1, attempts: 2},
		{name: "no image", errs: []error{badGateway, errdefs.ErrNotFound}, attempts: 2},
		{name: "a broken layer", errs: []error{errors.New("unexpected digest")}, receiving: 1, attempts: 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx := t.Context()
			if tt.deadline > 0 {
				limited, stop := context.WithTimeout(ctx, tt.deadline)
				defer stop()
				ctx = limited
			}
			var attempts uint64
			var last error
			err := retry(ctx, func() uint64 { return min(attempts, tt.receiving) }, func() error {
				if last = tt.errs[min(int(attempts), len(tt.errs)-1)]; last != nil {
					last = pullError("registry.test/app:1", credentials{}, last)
				}
				attempts++
				return last
			})
			if attempts != tt.attempts || !errors.Is(err, last) || time.Since(begin) < tt.atLeast || ctx.Err() != nil {
				t.Errorf("%s: %d attempts in %v, %v; want %d in at least %v, and %v", tt.name, attempts, time.Since(begin), err, tt.attempts, tt.atLeast, last)
			}
		})
	}
}

func TestAPullHasTimeWhileItReceivesData(t *testing.T) {
	t.Parallel()
	const takes = 10 * time.Hour
	for receives, want := range map[time.Duration]error{takes: nil, takes / 2: errStalled, 0: errStalled} {
		synctest.Test(t, func(t *testing.T) {
			begin := time.Now()
			err := whileReceiving(t.Context(), func() uint64 { return uint64(min(time.Since(begin), receives)) }, func(ctx context.Context) error {
				select {
				case <-time.After(takes):
					return nil
				case <-ctx.Done():
					return ctx.Err()
				}
			})
			if !errors.Is(err, want) || time.Since(begin) != min(takes, receives+stallInterval) {
				t.Errorf("data for %v: %v after %v, want %v", receives, err, time.Since(begin), want)
			}
		})
	}
}
