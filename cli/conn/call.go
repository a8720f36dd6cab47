package conn

import (
	"context"
	"crypto/rand"
	"errors"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// probeTime limits how long a manager may take to show that it has contact with the
// quorum, after another one reported that it has not. An error is then printed within 3
// seconds.
const probeTime = 400 * time.Millisecond

// RequestID returns a random id for a changing call, so that the call can be retried
// safely.
func RequestID() []byte {
	b := make([]byte, 16)
	_, _ = rand.Read(b) // never returns an error
	return b
}

// A Method is a method of the Control client: controlv1.ControlClient.ListNodes.
type Method[Q, A any] func(controlv1.ControlClient, context.Context, Q, ...grpc.CallOption) (A, error)

// A LocalMethod is a method of the Local client: localv1.LocalClient.Info.
type LocalMethod[Q, A any] func(localv1.LocalClient, context.Context, Q, ...grpc.CallOption) (A, error)

// CallLocal calls the local daemon. It does not retry.
func CallLocal[Q, A any](ctx context.Context, c *Conn, method LocalMethod[Q, A], q Q) (a A, err error) {
	if err := c.open(ctx); err != nil {
		return a, err
	}
	if err := c.requireLocal(); err != nil {
		return a, err
	}
	return method(localv1.NewLocalClient(c.cc), ctx, q)
}

// requireLocal returns an error if the connection leads to a remote manager, for calls that
// only the node's own daemon serves.
func (c *Conn) requireLocal() error {
	h := c.hosts[c.current]
	if h.Address == "" {
		return nil
	}
	hint := "run the command on that node, or select the daemon of this host: --context default"
	if !hasDaemon {
		hint = `a node needs Linux: "ctl machine ssh NODE" logs in to one, and "ctl machine init USER@HOST" creates a swarm`
	}
	return iostreams.WithHint(rpc.Errorf(errdefs.ErrFailedPrecondition, "this command works only through the node's own socket, and %s is a remote manager", h), hint)
}

// electionTime limits how long a read is retried while no manager is available, for
// example during an election.
const electionTime = 2 * time.Second

// Read makes a reading call. If a host cannot serve it, Read tries the others. With several
// hosts, it retries all of them for electionTime.
func Read[Q, A any](ctx context.Context, c *Conn, method Method[Q, A], q Q) (a A, err error) {
	err = c.send(ctx, reading, q, func(api controlv1.ControlClient) (err error) {
		var header metadata.MD
		if a, err = method(api, ctx, q, grpc.Header(&header)); err == nil {
			c.markStale(header)
		}
		return err
	})
	return a, err
}

// ReadForChange makes a reading call that a change depends on. Like Change, it waits for a manager until ctx ends.
func ReadForChange[Q, A any](ctx context.Context, c *Conn, method Method[Q, A], q Q) (a A, err error) {
	err = c.send(ctx, preparing, q, func(api controlv1.ControlClient) (err error) {
		a, err = method(api, ctx, q)
		return err
	})
	return a, err
}

// Change makes a changing call. It retries the same request until ctx ends, while the
// outcome is unknown or no manager can serve it. It returns an error about a missing
// quorum or manager only if every host does and no earlier attempt may have succeeded.
func Change[Q, A any](ctx context.Context, c *Conn, method Method[Q, A], q Q) (a A, err error) {
	err = c.send(ctx, changeOf(q), q, func(api controlv1.ControlClient) (err error) {
		a, err = method(api, ctx, q)
		return err
	})
	return a, err
}

// ChangeInTime is Change with AnswerTimeout as its limit, for one call within a command that may take longer.
func ChangeInTime[Q, A any](ctx context.Context, c *Conn, method Method[Q, A], q Q) (A, error) {
	ctx, stop := context.WithTimeoutCause(ctx, AnswerTimeout, context.DeadlineExceeded)
	defer stop()
	return Change(ctx, c, method, q)
}

// changeTries limits how often a change is tried. The conflict of the last try is the error of the command.
const changeTries = 10

// RetriesConflict reports whether the caller should read an object again and repeat its change, which has returned err. try counts from 1.
func RetriesConflict(err error, try int) bool {
	return try < changeTries && (errdefs.IsConflict(err) || errdefs.IsAborted(err))
}

// An outcome is what the error of a call means for a retry.
type outcome int

const (
	final       outcome = iota // success, or an error that every manager would return
	unavailable                // not done, because no manager could serve the call
	noQuorum                   // not done; the manager has already waited for a quorum
	notManager                 // not done; only another host may serve the call
	unknown                    // the call may have been done
)

func classify(err error) outcome {
	switch r := rpc.RefusalOf(err); {
	case r.GetUnknown() != nil || r == nil && errdefs.IsUnavailable(err):
		return unknown
	case r.GetNoQuorum() != nil:
		return noQuorum
	case r.GetNotManager() != nil:
		return notManager
	case errdefs.IsUnavailable(err):
		return unavailable
	}
	return final
}

// A callKind states how retry treats a call.
type callKind struct {
	// change is true if the call changes the swarm.
	change bool
	// prepares is true for a read that is retried as long as a change.
	prepares bool
	// patience is how long the manager may be silent while another one answers. 0: until the keepalive fails.
	patience time.Duration
}

var (
	reading  = callKind{patience: readPatience}
	changing = callKind{change: true, patience: longPatience}
	// preparing is a read before a change.
	preparing = callKind{prepares: true, patience: readPatience}
	// opening is the start of a stream that no other manager can continue.
	opening = callKind{}
)

// send makes the call for the request q, if the feature level of the swarm allows q.
func (c *Conn) send(ctx context.Context, kind callKind, q any, call func(controlv1.ControlClient) error) error {
	if err := c.checkRequest(ctx, kind, q); err != nil {
		return err
	}
	return c.retry(ctx, kind, call)
}

// retry repeats call, at other hosts if there are any, until its outcome is final, all hosts
// refuse it, or the time is over.
func (c *Conn) retry(ctx context.Context, kind callKind, call func(controlv1.ControlClient) error) error {
	if err := c.open(ctx); err != nil {
		return err
	}
	defer func() { c.unsure = false }()
	persists, began, pause, refused := kind.change || kind.prepares, time.Now(), backoff.First, 0
	for tries := 1; ; tries++ {
		stop := c.watchSilence(ctx, kind.patience)
		err := call(controlv1.NewControlClient(c.cc))
		stop()
		if errdefs.IsUnauthorized(err) && c.adoptStoredCertificate() {
			if err := c.open(ctx); err != nil {
				return err
			}
			continue
		}
		result := classify(err)
		if errdefs.IsNotImplemented(err) && rpc.RefusalOf(err) == nil { // a manager that is not upgraded yet does not know the method
			result = notManager
		}
		if result == final {
			return err
		}
		c.unsure = c.unsure || kind.change && result == unknown
		if refused++; result == unavailable || result == unknown {
			refused = 0
		}
		if refused >= len(c.hosts) && (!c.unsure || result == notManager) {
			return c.withUnknownOutcome(err) // waiting does not make the hosts managers
		}
		if tries%len(c.hosts) == 0 { // every host had a turn
			if !persists && (len(c.hosts) == 1 || time.Since(began) >= electionTime) || !sleep(ctx, pause) {
				return c.withUnknownOutcome(err)
			}
			pause = backoff.Next(pause)
		}
		if serr := c.switchHost(ctx, err); serr != nil && (!persists || result == noQuorum && !c.unsure) {
			return serr
		}
	}
}

// sleep waits for d. It returns false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// switchHost switches from a host that returned err to another one that may serve the call. It
// returns err if no other host has contact with the quorum, and the reason if no host
// answers at all.
func (c *Conn) switchHost(ctx context.Context, err error) error {
	if classify(err) != noQuorum {
		return c.next(ctx)
	}
	for range len(c.hosts) - 1 {
		if c.next(ctx) != nil {
			return err
		}
		if c.hasQuorum(ctx) {
			return nil
		}
	}
	return err
}

// hasQuorum reports whether the current manager has contact with the quorum.
func (c *Conn) hasQuorum(ctx context.Context) bool {
	ctx, stop := context.WithTimeout(ctx, probeTime)
	defer stop()
	_, err := controlv1.NewControlClient(c.cc).ListManagers(ctx, &controlv1.ListManagersRequest{}) // allowed for every user
	return err == nil
}

// Watch opens a stream at the current host. broke is the error of the previous stream, or
// nil. If a retry or another host may help, Watch waits and reconnects until ctx ends.
// Otherwise it returns broke. The stream also breaks if its manager is silent for longPatience while
// another one answers.
func Watch[Q, S any](ctx context.Context, c *Conn, method Method[Q, S], q Q, broke error) (s S, err error) {
	if broke != nil {
		if !c.recoverable(ctx, broke) {
			return s, broke
		}
		for {
			if err := c.Pause(ctx); err != nil {
				return s, err
			}
			if c.next(ctx) == nil {
				break
			}
		}
	}
	if err := c.checkRequest(ctx, reading, q); err != nil {
		return s, err
	}
	if err := c.open(ctx); err != nil {
		return s, err
	}
	c.unwatch()
	c.stopWatch = c.watchSilence(ctx, longPatience)
	return method(controlv1.NewControlClient(c.cc), ctx, q)
}

// recoverable reports whether a retry or another host may help after a stream ended with err. A
// canceled stream counts, because a daemon that stops cancels its streams, unless the
// caller canceled ctx. So does a refused certificate that another command has renewed.
func (c *Conn) recoverable(ctx context.Context, err error) bool {
	if ctx.Err() == nil && errdefs.IsUnauthorized(err) && c.adoptStoredCertificate() {
		return true
	}
	return ctx.Err() == nil && (Retryable(err) || errors.Is(err, context.Canceled) || len(c.hosts) > 1 && classify(err) == notManager)
}

// withUnknownOutcome adds to err that an earlier attempt may have made the change.
func (c *Conn) withUnknownOutcome(err error) error {
	if !c.unsure {
		return err
	}
	return iostreams.WithHint(&unknownOutcomeError{err}, "check the result before you run the command again")
}

// unknownOutcomeError is the error of a change that may have been made.
type unknownOutcomeError struct{ error }

func (e *unknownOutcomeError) Error() string { return "the outcome is unknown: " + e.error.Error() }
func (e *unknownOutcomeError) Unwrap() error { return e.error }

// OutcomeUnknown reports whether the change may have been made, for an error of Change.
func OutcomeUnknown(err error) bool {
	_, unsure := errors.AsType[*unknownOutcomeError](err)
	return unsure
}

// Retryable reports whether a failed call may be retried later: its outcome is unknown, or no
// manager could serve it.
func Retryable(err error) bool {
	switch classify(err) {
	case unavailable, noQuorum, unknown:
		return true
	}
	return iostreams.Code(err) == iostreams.ExitUnreachable
}
