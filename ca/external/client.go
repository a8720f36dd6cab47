package external

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/meter"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/wait"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// Time limits for one server and for all servers together. The second is shorter than
	// a joining node waits.
	callTimeout = 4 * time.Second
	signTimeout = 10 * time.Second
	// maxCalls limits the concurrent calls. More calls wait until their context ends.
	maxCalls = 8
)

// backoff has the times for which a server is not called after failures.
var backoff = wait.Backoff{First: time.Second, Max: 15 * time.Second}

// Config configures a Client.
type Config struct {
	// Dial opens connections. Nil means a net.Dialer.
	Dial func(ctx context.Context, address string) (net.Conn, error)
	// Certificate returns the client certificate for servers that request one. Nil means
	// none.
	Certificate func() *tls.Certificate
}

// A Client requests certificates from external CAs. It is safe for concurrent use.
type Client struct {
	cfg   Config
	slots chan struct{} // semaphore with capacity maxCalls

	signed, failed meter.Counter

	mu sync.Mutex // guards servers; never held during I/O
	// servers holds the state of each called server, by URL.
	servers map[string]*server
	// changed has capacity 1, so that sends never block.
	changed chan struct{}
}

// A server is the state of an external CA after its last call.
type server struct {
	health Health
	// signedWrong reports that the server responded with a wrong certificate or refused. Then
	// only a correct signature clears the error; a successful probe does not.
	signedWrong bool
	failures    int
	// pausedUntil is the time until which the server is not called.
	pausedUntil time.Time
}

// Health describes an external CA. The zero value means that it was never called.
type Health struct {
	// Err is the last error, or empty if the CA works.
	Err string
	// Answered is the time of the last success and Failed that of the last failure. Zero
	// means never.
	Answered, Failed time.Time
}

// Failing reports whether the last call failed.
func (h Health) Failing() bool { return h.Err != "" }

// New returns a Client.
func New(cfg Config) *Client {
	if cfg.Dial == nil {
		cfg.Dial = func(ctx context.Context, address string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, "tcp", address)
		}
	}
	return &Client{cfg: cfg, slots: make(chan struct{}, maxCalls), servers: make(map[string]*server), changed: make(chan struct{}, 1)}
}

// Sign sends the order to each CA in turn until one signs it correctly. take checks the
// signed certificate. An error of take counts as a failure of that CA, except
// ca.UnsupportedError, which ends the call. root is the cluster's root in DER. The error names each CA and its
// failure.
func (c *Client) Sign(ctx context.Context, cas []*modelv1.ExternalCA, root []byte, r ca.SigningRequest, take func(der []byte) error) error {
	within, stop := context.WithTimeout(ctx, signTimeout)
	defer stop()
	done, err := c.acquireSlot(within)
	if err != nil {
		return err
	}
	defer done()
	var why []string
	var unfit error
	for _, at := range c.available(cas) {
		err := c.try(ctx, within, at, true, func(ctx context.Context) error {
			der, err := c.sign(ctx, at, root, r)
			if err != nil {
				return err
			}
			var u ca.UnsupportedError
			if err = take(der); errors.As(err, &u) {
				unfit = rpc.Errorf(errdefs.ErrFailedPrecondition, "external CA %s: %v", at.GetUrl(), u)
				return nil
			}
			return err
		})
		if unfit != nil {
			return unfit
		}
		if err == nil {
			c.signed.Inc()
			return nil
		}
		c.failed.Inc()
		why = append(why, describeFailure(at, err))
		if within.Err() != nil {
			break
		}
	}
	if len(why) == 0 {
		why = c.pausedErrors(cas)
	}
	return rpc.Refuse(errNotSigned(why), `see "ctl info" for its state; running containers are not affected, and certificates are renewed when the CA signs again`)
}

// SignTest requests a test certificate from one CA. A failure does not change the CA's
// Health, because the order itself may be wrong. A success does.
func (c *Client) SignTest(ctx context.Context, at *modelv1.ExternalCA, root []byte, r ca.SigningRequest, take func(der []byte) error) error {
	ctx, stop := context.WithTimeout(ctx, callTimeout)
	defer stop()
	done, err := c.acquireSlot(ctx)
	if err != nil {
		return err
	}
	defer done()
	der, err := c.sign(ctx, at, root, r)
	if err == nil {
		err = take(der)
	}
	if err != nil {
		return errNotSigned([]string{describeFailure(at, err)})
	}
	c.recordResult(at.GetUrl(), true, nil)
	return nil
}

// acquireSlot waits until a call may start. The caller calls done after it.
func (c *Client) acquireSlot(ctx context.Context) (done func(), err error) {
	select {
	case c.slots <- struct{}{}:
		return func() { <-c.slots }, nil
	case <-ctx.Done():
		return nil, rpc.Errorf(errdefs.ErrUnavailable, "%d requests to the external CA are in progress, and none finished in time", maxCalls)
	}
}

func describeFailure(at *modelv1.ExternalCA, err error) string {
	return at.GetUrl() + ": " + err.Error()
}

func errNotSigned(why []string) error {
	return rpc.Errorf(errdefs.ErrUnavailable, "the external CA does not sign: %s", strings.Join(why, "; "))
}

// Probe checks whether a CA responds and has the cluster's root, and updates its Health.
// It skips a CA that is paused after a failure. A CA that signed incorrectly keeps its
// error until it signs correctly.
func (c *Client) Probe(ctx context.Context, at *modelv1.ExternalCA, root []byte) {
	if len(c.available([]*modelv1.ExternalCA{at})) == 0 {
		return
	}
	_ = c.try(ctx, ctx, at, false, func(ctx context.Context) error { return c.probe(ctx, at, root) })
}

// try makes one call with a time limit and updates the server's Health. It ignores errors
// after the caller's context has ended.
func (c *Client) try(caller, within context.Context, at *modelv1.ExternalCA, signing bool, call func(context.Context) error) error {
	one, stop := context.WithTimeout(within, callTimeout)
	defer stop()
	err := call(one)
	if err == nil || caller.Err() == nil {
		c.recordResult(at.GetUrl(), signing, err)
	}
	return err
}

// recordResult updates the Health of a server after a call. signing distinguishes a signature
// from a probe.
func (c *Client) recordResult(url string, signing bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.servers[url]
	if s == nil {
		s = &server{}
		c.servers[url] = s
	}
	was, first := s.health.Err, s.health == (Health{})
	switch {
	case err == nil && s.signedWrong && !signing:
		s.failures, s.pausedUntil = 0, time.Time{}
	case err == nil:
		s.health.Err, s.health.Answered, s.signedWrong, s.failures, s.pausedUntil = "", time.Now(), false, 0, time.Time{}
	default:
		s.signedWrong = signing && !errors.As(err, new(connectionError))
		s.health.Err, s.health.Failed = err.Error(), time.Now()
		s.failures++
		s.pausedUntil = time.Now().Add(backoff.After(s.failures))
	}
	if first || (was == "") != (s.health.Err == "") {
		wait.Notify(c.changed)
	}
}

// available returns the CAs that are not paused after a failure, in order.
func (c *Client) available(cas []*modelv1.ExternalCA) (out []*modelv1.ExternalCA) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	for _, at := range cas {
		if s := c.servers[at.GetUrl()]; s == nil || !now.Before(s.pausedUntil) {
			out = append(out, at)
		}
	}
	return out
}

// pausedErrors returns the last error of each CA and when it is called again.
func (c *Client) pausedErrors(cas []*modelv1.ExternalCA) (out []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, at := range cas {
		if s := c.servers[at.GetUrl()]; s != nil {
			out = append(out, fmt.Sprintf("%s: %s (next attempt in %v)", at.GetUrl(), s.health.Err, max(time.Until(s.pausedUntil), 0).Round(time.Second)))
		}
	}
	return out
}

// Health returns the Health of the CA at a URL.
func (c *Client) Health(url string) Health {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s := c.servers[url]; s != nil {
		return s.health
	}
	return Health{}
}

// Changed returns a channel that signals when a CA is called for the first time, starts
// to fail or recovers. It supports one receiver.
func (c *Client) Changed() <-chan struct{} { return c.changed }

// Retain deletes the Health of all CAs except the given ones.
func (c *Client) Retain(but []*modelv1.ExternalCA) {
	c.mu.Lock()
	defer c.mu.Unlock()
	keep := make(map[string]*server, len(but))
	for _, at := range but {
		if s := c.servers[at.GetUrl()]; s != nil {
			keep[at.GetUrl()] = s
		}
	}
	c.servers = keep
}

// Stats holds the counters of a Client.
type Stats struct {
	// Signed counts correct certificates. Failed counts failed calls.
	Signed, Failed uint64
}

// Stats returns the current counters.
func (c *Client) Stats() Stats { return Stats{Signed: c.signed.Value(), Failed: c.failed.Value()} }
