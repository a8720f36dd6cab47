package workload

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/serviceca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/wait"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	workloadv1 "github.com/skep-project/skep/proto/skep/workload/v1"
)

const (
	// signTimeout limits the wait for a manager. After it, the task tries again.
	signTimeout = 5 * time.Second
	// startTime lets a new program install its handler before the first signal.
	startTime = 5 * time.Second
)

// A task keeps the files of one container.
type task struct {
	*Keeper
	id    id.ID
	dir   string
	log   *slog.Logger
	wake  chan struct{}      // capacity 1: a manager has answered
	stop  context.CancelFunc // ends run; nil until Run starts it
	ended chan struct{}      // closed when run has returned

	// Only run uses these.
	renewal, writing, announcing attempts

	callLimit, tokenLimit *rate.Limiter

	mu      sync.Mutex // guards the fields below; held for memory only
	current view
	tokens  map[string]cachedToken // by audience
}

// A view is a task at one moment. It never changes.
type view struct {
	state *workloadv1.TaskState
	fault string
	// changed is closed when there is a newer view.
	changed chan struct{}
}

func (k *Keeper) newTask(x id.ID, s *workloadv1.TaskState) *task {
	return &task{
		Keeper: k, id: x, dir: k.dirOf(x), log: k.cfg.Log.With(slog.String("task", x.String())), wake: make(chan struct{}, 1), ended: make(chan struct{}),
		callLimit: rate.NewLimiter(callRate, int(callRate)), tokenLimit: rate.NewLimiter(tokenRate, tokenBurst), current: view{state: s, changed: make(chan struct{})},
	}
}

func (t *task) view() view {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.current
}

// show makes s the state that others see. The caller must not change it afterwards.
func (t *task) show(s *workloadv1.TaskState) {
	t.mu.Lock()
	defer t.mu.Unlock()
	close(t.current.changed)
	t.current = view{s, cmp.Or(t.writing.fault, t.renewal.fault, t.announcing.fault), make(chan struct{})}
}

// attempts repeat one kind of step after its failures, less and less often.
type attempts struct {
	fault string // of the last one
	pause time.Duration
	next  time.Time
}

// try runs step unless that must still wait. what completes "… failed". Only the first failure in a row is logged.
func (a *attempts) try(ctx context.Context, log *slog.Logger, what string, step func() error) {
	if time.Now().Before(a.next) {
		return
	}
	err := step()
	if err == nil {
		*a = attempts{next: time.Now().Add(time.Second)} // so that no state makes it spin
		return
	}
	if a.fault == "" && ctx.Err() == nil {
		log.LogAttrs(ctx, slog.LevelWarn, "a step for the certificate of a task failed, retrying", slog.String("step", what), slog.Any("err", err))
	}
	a.fault, a.pause = fmt.Sprintf("%s failed: %v", what, err), wait.Backoff{First: time.Second, Max: maxPause}.Next(a.pause)
	a.next = time.Now().Add(a.pause)
}

// run keeps the files current and serves the socket until ctx ends.
func (t *task) run(ctx context.Context) {
	defer close(t.ended)
	stopServer := t.serve()
	defer stopServer()
	for {
		timer := time.NewTimer(t.step(ctx))
		select {
		case <-ctx.Done():
			timer.Stop()
			return
		case <-t.wake:
			t.renewal.next, t.renewal.pause = time.Time{}, 0
		case <-timer.C:
		}
		timer.Stop()
	}
}

// step does what the task needs now, and returns the time until the next step.
func (t *task) step(ctx context.Context) time.Duration {
	s := proto.CloneOf(t.view().state)
	s.Trust = serviceca.Follow(s.GetTrust(), t.sentTrust(), time.Now())
	if s.GetSettings().GetLogin() {
		s.Managers = slices.Sorted(slices.Values(t.cfg.Managers())) // another order must not signal the program
	}
	if needsRenewal(s, time.Now()) {
		t.renewal.try(ctx, t.log, "asking a manager for the certificate", func() error { return t.renew(ctx, s) })
	} else {
		t.renewal.fault = ""
	}
	if needsReserve(s, time.Now()) {
		s.Current, s.Reserve, s.OnReserve = s.GetReserve(), nil, true
		t.log.LogAttrs(ctx, slog.LevelWarn, "no manager renews the certificate of a task, using its reserve", slog.Time("until", time.Unix(0, s.GetCurrent().GetEndsAt())))
	}
	if s.GetCurrent() != nil {
		t.publish(ctx, s)
	}
	t.show(proto.CloneOf(s)) // before the program asks the socket
	if !bytes.Equal(s.GetAnnounced(), s.GetPublished()) {
		t.announcing.try(ctx, t.log, "telling the program of the new files", func() error { return t.announce(ctx, s) })
		t.show(s)
	}
	return nextLook(s, time.Now(), t.renewal.next, t.writing.next, t.announcing.next)
}

// renew puts the answer of a manager into s.
func (t *task) renew(ctx context.Context, s *workloadv1.TaskState) (err error) {
	if s.GetTrust() == nil {
		return errors.New("the node has no session with a manager")
	}
	req, current, reserve := &workloadv1.SignRequest{Task: t.id.Bytes(), FileTokens: true}, &workloadv1.Credential{}, &workloadv1.Credential{}
	if takesCertificate(s) {
		var reserveErr error
		req.PublicKey, current.PrivateKey, err = newKey()
		req.ReservePublicKey, reserve.PrivateKey, reserveErr = newKey()
		err = errors.Join(err, reserveErr)
	}
	if err != nil {
		return err
	}
	ctx, stop := context.WithTimeout(ctx, signTimeout)
	defer stop()
	now := time.Now()
	resp, err := t.cfg.Sign(ctx, req)
	switch {
	case err != nil:
		return err
	case req.GetPublicKey() == nil:
	case len(resp.GetCertificate().GetChain()) == 0:
		return errors.New("its answer has no certificate")
	default:
		s.Current, s.Reserve, s.OnReserve = complete(current, resp.GetCertificate(), now), complete(reserve, resp.GetReserve(), now), false
	}
	s.FileTokens, s.Login, s.RenewedFor = resp.GetFileTokens(), resp.GetLogin(), s.GetTrust().GetNumber()
	s.RenewedAt, s.RenewAt = now.UnixNano(), nextRenewal(s, now, rand.Float64()) //nolint:gosec // only spreads the load
	return nil
}

func newKey() (public, private []byte, err error) {
	key, err := ca.NewKey()
	if err != nil {
		return nil, nil, err
	}
	public, err = x509.MarshalPKIXPublicKey(key.Public())
	private, privateErr := x509.MarshalPKCS8PrivateKey(key)
	return public, private, errors.Join(err, privateErr)
}

// complete adds the certificate to the key in c. It returns nil without a certificate.
func complete(c *workloadv1.Credential, signed *workloadv1.Certificate, now time.Time) *workloadv1.Credential {
	if len(signed.GetChain()) == 0 {
		return nil
	}
	c.Certificate, c.EndsAt = signed, now.UnixNano()+signed.GetLifetime()
	return c
}

// publish saves a changed state, and replaces the files if they differ. A daemon that dies in between writes them again.
func (t *task) publish(ctx context.Context, s *workloadv1.TaskState) {
	files := filesOf(s, time.Now())
	digest := digestOf(files)
	if bytes.Equal(digest, s.GetPublished()) && t.writing.fault == "" && proto.Equal(s, t.view().state) {
		return
	}
	t.writing.next = time.Time{}
	t.writing.try(ctx, t.log, "writing the files", func() error {
		if err := saveState(t.dir, s); err != nil || bytes.Equal(digest, s.GetPublished()) {
			return err
		}
		if err := replaceFiles(t.Files(t.id), files, s); err != nil {
			return err
		}
		if s.GetPublished() == nil { // the program reads these at its start
			s.Announced, t.announcing.next = digest, time.Now().Add(startTime)
		}
		s.Published = digest
		return saveState(t.dir, s)
	})
}

const onlyOne = `the option expiry gives a task only one certificate; "ctl service update --force" replaces the task`

// describe returns the certificate of the task for people.
func (t *task) describe() *modelv1.TaskCertificate {
	v, now := t.view(), time.Now()
	out, current := &modelv1.TaskCertificate{Task: t.id.Bytes(), State: modelv1.CertificateState_CERTIFICATE_STATE_VALID, Fault: v.fault}, v.state.GetCurrent()
	if current == nil {
		out.State = modelv1.CertificateState_CERTIFICATE_STATE_NONE
		return out
	}
	if leaf, err := x509.ParseCertificate(current.GetCertificate().GetChain()[0]); err == nil {
		out.Serial, out.NotAfter = hex.EncodeToString(leaf.SerialNumber.Bytes()), leaf.NotAfter.UnixNano()
	}
	switch {
	case !isFixed(v.state):
	case !isTrusted(v.state, now):
		out.State, out.Fault = modelv1.CertificateState_CERTIFICATE_STATE_EXPIRED, "its root is no longer trusted, and "+onlyOne
	case !now.Before(lastFifth(current)):
		out.Fault = "it is near or past its end, and " + onlyOne
	}
	switch {
	case current.GetEndsAt() <= now.UnixNano():
		out.State = modelv1.CertificateState_CERTIFICATE_STATE_EXPIRED
	case v.state.GetOnReserve():
		out.State = modelv1.CertificateState_CERTIFICATE_STATE_RESERVE
	}
	return out
}
