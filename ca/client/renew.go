package client

import (
	"context"
	"crypto/ecdsa"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/wait"
	cav1 "github.com/skep-project/skep/proto/skep/ca/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	firstRetry = time.Second
	// maxRetry is the longest pause between two attempts. It is shorter for certificates
	// that live less than 20 hours.
	maxRetry = time.Hour
	// expiredRetry is the longest pause after the certificate has expired.
	expiredRetry = time.Minute
	// leaderRetry replaces expiredRetry while no leader answers. The node then works again soon after the swarm does.
	leaderRetry = 4 * time.Second
	// pendingPause is the pause between attempts while an operator must allow the renewal.
	pendingPause = 10 * time.Second
	// requestPause is the shortest time between two requested renewals.
	requestPause = 5 * time.Second
	tryTimeout   = 30 * time.Second
)

// RenewerConfig configures a Renewer. OnPending, OnRenewed and Random may be nil; the rest is
// required.
type RenewerConfig struct {
	// Holder provides the credential for TLS handshakes.
	Holder *ca.Holder
	// PendingKey returns the next key, already saved on disk. It returns the same key until
	// Save.
	PendingKey func() (*ecdsa.PrivateKey, error)
	// Save stores a credential and its key durably and clears the pending key. managers
	// may be nil.
	Save func(cred *ca.Credential, key *ecdsa.PrivateKey, managers *cav1.ManagerList) error
	// Renew requests a certificate from any manager, with the present credential. It
	// returns nil and no error if an operator must allow the renewal first.
	Renew func(ctx context.Context, csr []byte) (*cav1.Issued, error)
	// OnPending is called after each attempt while an operator must allow the renewal, and
	// with nil afterwards. It must not block.
	OnPending func(*PendingError)
	// OnRenewed is called after the new credential is in use. It must not block.
	OnRenewed func(cred *ca.Credential)
	// Random returns a random number in [0, 1). Nil means math/rand.
	Random func() float64
	Log    *slog.Logger
}

// A Renewer renews a node's certificate before it expires.
type Renewer struct {
	cfg           RenewerConfig
	wakeup        chan struct{} // capacity 1; makes Run check the requests
	role          atomic.Int32  // role of the last request
	root          atomic.Pointer[rootRequest]
	lastRequested time.Time // time of the last requested renewal
	// revoked is set by RenewRevoked until Run handles it.
	revoked atomic.Bool
	nextAt  atomicTime
}

// NewRenewer returns a renewer that does nothing until Run.
func NewRenewer(cfg RenewerConfig) (*Renewer, error) {
	if cfg.Holder == nil || cfg.PendingKey == nil || cfg.Save == nil || cfg.Renew == nil || cfg.Log == nil {
		return nil, errors.New("renewer: Holder, PendingKey, Save, Renew and Log are required")
	}
	if cfg.Random == nil {
		cfg.Random = rand.Float64
	}
	if cfg.OnPending == nil {
		cfg.OnPending = func(*PendingError) {}
	}
	if cfg.OnRenewed == nil {
		cfg.OnRenewed = func(*ca.Credential) {}
	}
	return &Renewer{cfg: cfg, wakeup: make(chan struct{}, 1)}, nil
}

// RenewForRole requests an immediate renewal because the node's record has another role. Run
// ignores the request if the certificate already has the role. RenewForRole never blocks.
func (r *Renewer) RenewForRole(role modelv1.Role) {
	r.role.Store(int32(role))
	wait.Notify(r.wakeup)
}

// rootRequest is a request for a certificate signed by one root.
type rootRequest struct {
	digest ca.Digest
	spread time.Duration
}

// RenewUnderRoot requests a certificate signed by the given root, which the node must already
// trust. The renewal starts at a random time within spread. Run ignores the request if
// that root already signed the certificate. RenewUnderRoot never blocks.
func (r *Renewer) RenewUnderRoot(root ca.Digest, spread time.Duration) {
	r.root.Store(&rootRequest{root, spread})
	wait.Notify(r.wakeup)
}

// RenewRevoked requests an immediate renewal whatever the certificate contains, because managers
// refuse it. RenewRevoked never blocks.
func (r *Renewer) RenewRevoked() {
	r.revoked.Store(true)
	wait.Notify(r.wakeup)
}

// requested reports whether cred differs from the requested role or root, and within which
// time to renew it.
func (r *Renewer) requested(cred *ca.Credential) (spread time.Duration, yes bool) {
	if role := modelv1.Role(r.role.Load()); role != modelv1.Role_ROLE_UNSPECIFIED && cred.Identity.Role != role {
		return 0, true
	}
	if root := r.root.Load(); root != nil && !cred.SignedBy(root.digest) {
		return root.spread, true
	}
	return 0, false
}

// NextAt returns when the next renewal is due. Zero means that none is planned yet.
func (r *Renewer) NextAt() time.Time { return r.nextAt.load() }

// Run renews the certificate until ctx ends.
func (r *Renewer) Run(ctx context.Context) error {
	for {
		cred := r.cfg.Holder.Get()
		if cred == nil {
			return errors.New("renewer: the node has no certificate")
		}
		if !r.wait(ctx, cred) || !r.renew(ctx) {
			return nil
		}
	}
}

// wait returns true when a renewal is due or requested, and false when ctx ends.
func (r *Renewer) wait(ctx context.Context, cred *ca.Credential) bool {
	at := ca.RenewAt(cred.IssuedAt, cred.Identity.NotAfter, r.cfg.Random())
	// Wait at least 5 % of the lifetime between renewals, whatever the clocks and random
	// numbers are.
	if least := cred.IssuedAt.Add(ca.RenewPause(cred.IssuedAt, cred.Identity.NotAfter)); at.Before(least) {
		at = least
	}
	r.nextAt.store(at)
	due := time.NewTimer(time.Until(at))
	defer due.Stop()
	for {
		select {
		case <-ctx.Done():
			return false
		case <-due.C:
			return true
		case <-r.wakeup:
		}
		// A request may be outdated: RenewForRole may run again before the previous renewal has
		// finished.
		spread, yes := r.requested(cred)
		if again := r.revoked.Swap(false); again || yes {
			pause := max(0, time.Until(r.lastRequested.Add(requestPause))) + time.Duration(r.cfg.Random()*float64(spread))
			r.lastRequested = time.Now().Add(pause)
			return wait.Sleep(ctx, pause)
		}
	}
}

// renew retries until it succeeds and returns true. It returns false when ctx ends.
func (r *Renewer) renew(ctx context.Context) bool {
	cred := r.cfg.Holder.Get()
	backoff := wait.Backoff{First: firstRetry, Max: min(maxRetry, ca.RenewPause(cred.IssuedAt, cred.Identity.NotAfter))}
	var logged time.Time
	for delay := backoff.First; ; delay = backoff.Next(delay) {
		err := r.tryRenew(ctx)
		if err == nil {
			return true
		}
		if ctx.Err() != nil {
			return false
		}
		_, waits := errors.AsType[*PendingError](err)
		expired := time.Now().After(cred.Identity.NotAfter) // without a valid certificate the node cannot work
		switch {
		case waits:
			delay = min(pendingPause, backoff.Max)
		case expired && errdefs.IsUnavailable(err):
			delay = min(delay, leaderRetry)
		case expired:
			delay = min(delay, expiredRetry)
		}
		// Vary the pause by 25 %, so that nodes do not retry together.
		pause := time.Duration((0.75 + 0.5*r.cfg.Random()) * float64(delay))
		if !expired || time.Since(logged) >= expiredRetry {
			r.logFailure(ctx, err, pause)
			logged = time.Now()
		}
		if !r.pause(ctx, pause) {
			return false
		}
	}
}

// pause waits for d or for a requested renewal. It returns false if ctx ends.
func (r *Renewer) pause(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-timer.C:
		return true
	case <-r.wakeup:
		return wait.Sleep(ctx, firstRetry)
	}
}

func (r *Renewer) logFailure(ctx context.Context, err error, pause time.Duration) {
	cred := r.cfg.Holder.Get()
	facts := []slog.Attr{slog.Any("err", err), slog.String("hint", rpc.HintOf(err)),
		slog.Time("not_after", cred.Identity.NotAfter), slog.Duration("next", pause)}
	if time.Now().After(cred.Identity.NotAfter) {
		r.cfg.Log.LogAttrs(ctx, slog.LevelError, "renewing the expired certificate failed, retrying", facts...)
		return
	}
	r.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "renewing the certificate failed, retrying", facts...)
}

// reportPending returns a PendingError and passes it to OnPending.
func (r *Renewer) reportPending(csr []byte) error {
	pub, err := ca.ParseCSR(csr)
	if err != nil {
		return err
	}
	e := &PendingError{Node: r.cfg.Holder.Get().Identity.Node, Key: pub.SHA256}
	r.cfg.OnPending(e)
	return e
}

func (r *Renewer) tryRenew(ctx context.Context) error {
	key, err := r.cfg.PendingKey()
	if err != nil {
		return err
	}
	csr, err := ca.NewCSR(key)
	if err != nil {
		return err
	}
	ctx, stop := context.WithTimeout(ctx, tryTimeout)
	defer stop()
	issued, err := r.cfg.Renew(ctx, csr)
	if err != nil {
		return err
	}
	if issued == nil {
		return r.reportPending(csr)
	}
	r.cfg.OnPending(nil)
	cred, err := Accept(issued, key)
	if err != nil {
		return err
	}
	old := r.cfg.Holder.Get().Identity
	if now := cred.Identity; now.Cluster != old.Cluster || now.Node != old.Node || now.Generation <= old.Generation {
		return fmt.Errorf("the authority issued node %s generation %d to node %s generation %d", now.Node, now.Generation, old.Node, old.Generation)
	}
	if err := r.cfg.Save(cred, key, issued.GetManagers()); err != nil {
		return err
	}
	r.cfg.Holder.Set(cred)
	r.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "certificate renewed", slog.String("node", old.Node.String()),
		slog.Uint64("generation", cred.Identity.Generation), slog.String("role", cred.Identity.Role.String()),
		slog.Time("not_after", cred.Identity.NotAfter))
	r.cfg.OnRenewed(cred)
	return nil
}
