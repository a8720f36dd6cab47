package images

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"time"

	"github.com/skep-project/skep/internal/wait"
)

const (
	// maxAttempts limits the attempts in a row that receive nothing new. The error of the last one rejects the task.
	maxAttempts = 5
	// maxPause limits the pause that a registry can ask for with Retry-After. A longer one rejects the task at once.
	maxPause = 15 * time.Second
	// lastAttemptTime must be left of the caller's time after a pause. Otherwise the caller gets the error at once, and not a
	// timeout without a cause.
	lastAttemptTime = time.Second
	// stallInterval is how often a pull must have received something, else it is cancelled. It includes the time to unpack the
	// layers. A registry that stops sending fails much earlier (see registry.go).
	stallInterval = 30 * time.Minute
)

// pullBackoff has the pauses between the attempts of a pull.
var pullBackoff = wait.Backoff{First: 500 * time.Millisecond, Max: maxPause}

// errStalled ends a pull that makes no progress.
var errStalled = errors.New("the pull has made no progress for " + stallInterval.String())

// retry calls attempt again while its error can be a passing one. attempt returns the errors of pullError. received returns
// the bytes that all attempts have downloaded; nil if they download no layers.
//
// A registry that cannot be reached at the first attempt gets no second one: the node may have the image under another name,
// and another node may reach the registry.
func retry(ctx context.Context, received func() uint64, attempt func() error) error {
	var most uint64
	for failures, repeated := 1, false; ; failures, repeated = failures+1, true {
		err := attempt()
		away := errors.As(err, new(awayError))
		if !away && !isDenial(err) || ctx.Err() != nil {
			return err
		}
		again := isPassing(err) || repeated && away
		if received != nil {
			if now := received(); now > most { // also after a denial: the login can expire during a long pull
				most, failures, again = now, 1, true
			}
		}
		if !again || failures == maxAttempts || !pauseAfter(ctx, failures, err) {
			return err
		}
	}
}

// isPassing reports whether err is from a host that is overloaded, or from a connection that broke.
func isPassing(err error) bool {
	if status, ok := errors.AsType[statusError](err); ok {
		return status.code == http.StatusRequestTimeout || status.code >= http.StatusInternalServerError
	}
	return errors.As(err, new(rateLimit)) || errors.Is(err, errPartMissing) || isBroken(err)
}

// isBroken reports whether err is from a connection to a registry that has ended in the middle of a request.
func isBroken(err error) bool {
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return (op.Op == "read" || op.Op == "write") && op.Net != "unix"
	}
	return errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, io.EOF) && errors.As(err, new(*url.Error))
}

// pauseAfter waits before the attempt that follows a number of failures, the last one with err. It returns false if there is
// no time for that attempt.
func pauseAfter(ctx context.Context, failures int, err error) bool {
	pause := pullBackoff.After(failures)
	if limit, ok := errors.AsType[rateLimit](err); ok {
		pause = max(pause, time.Until(limit.until))
	}
	if pause > maxPause {
		return false
	}
	pause += rand.N(pause / 2) //nolint:gosec // nodes that share a rate limit must not all return at the same time
	if end, ok := ctx.Deadline(); ok && time.Until(end) < pause+lastAttemptTime {
		return false
	}
	select {
	case <-time.After(pause):
		return true
	case <-ctx.Done():
		return false
	}
}

// whileReceiving runs work. It cancels it and returns errStalled if received has not changed in a stallInterval.
func whileReceiving(ctx context.Context, received func() uint64, work func(context.Context) error) error {
	var last uint64
	return watched(ctx, stallInterval, func() error {
		before := last
		if last = received(); last == before {
			return errStalled
		}
		return nil
	}, work)
}
