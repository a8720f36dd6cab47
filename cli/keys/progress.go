// Package keys replaces the keys of a swarm for the commands "ctl swarm" and "ctl node".
//
// It owns the progress output of root rotations and compromise recoveries, the flag
// --compromised, the steps of "ctl swarm rotate", and the output of the unlock key. The managers replace the keys, and
// continue if the command ends.
package keys

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/progress"
	"github.com/skep-project/skep/cli/user"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var (
	errNoAnswer = errors.New("no manager answers")
	errOverdue  = errors.New("the deadline has passed")
	errFinished = errors.New("the operation has ended")
)

// An operation replaces keys of the swarm. The views of the root CA show its progress.
type operation interface {
	// check returns nil while the operation is in progress, errFinished if v contains its
	// result, and otherwise an error that says why there is nothing to follow.
	check(v *controlv1.RootView) error
	// status describes the operation.
	status(v *controlv1.RootView) status
	// detached, result and overdue report that the operation continues in the background,
	// that it has ended, and that its deadline has passed.
	detached(v *controlv1.RootView) error
	result(v *controlv1.RootView) error
	overdue(v *controlv1.RootView) error
}

// A status is printed as JSON for scripts, and as a frame on a screen.
type status interface {
	frame() []progress.Line
	// rotation returns the root rotation that the operation waits for, or nil.
	rotation() *caLine
}

// A progressView shows the progress of an operation until it ends.
type progressView struct {
	operation
	api         *conn.Conn
	json, quiet bool
	screen      *progress.Screen // nil with --quiet and with JSON
	last        *controlv1.RootView
}

func newProgressView(api *conn.Conn, x operation, json, quiet bool) *progressView {
	p := &progressView{operation: x, api: api, json: json, quiet: quiet}
	if s := api.Streams(); !quiet && !json {
		p.screen = &progress.Screen{W: s.Err}
		p.screen.Width, _ = s.Terminal()
	}
	return p
}

// line prints a view as one line for scripts.
func (p *progressView) line(v *controlv1.RootView) error {
	b, err := json.Marshal(p.status(v))
	if err != nil {
		return err
	}
	return p.api.Streams().Println("%s", b)
}

// detach reports that the operation continues in the background.
func (p *progressView) detach(v *controlv1.RootView) error {
	switch {
	case p.json:
		return p.line(v)
	case p.quiet:
		return nil
	}
	return p.detached(v)
}

// timeLeft returns the time until the deadline of an operation that waits for nodes or users.
// It returns false if the operation ends by itself at the deadline.
func (p *progressView) timeLeft(v *controlv1.RootView) (time.Duration, bool) {
	if p.check(v) != nil || p.status(v).rotation() == nil || v.GetRotation().GetOnStraggler() != modelv1.StragglerPolicy_STRAGGLER_POLICY_WAIT {
		return 0, false
	}
	return time.Duration(v.GetRotation().GetDeadline() - v.GetNow()), true
}

// update shows one view. It returns an error if there is nothing more to follow.
func (p *progressView) update(v *controlv1.RootView) error {
	p.last = v
	if err := p.check(v); err != nil {
		return err
	}
	if p.json {
		return p.line(v)
	}
	if p.screen != nil {
		p.screen.Draw(p.status(v).frame())
	}
	return nil
}

// finish reports the result, given the error of update.
func (p *progressView) finish(end error) error {
	if p.screen != nil {
		p.screen.End()
	}
	switch {
	case errors.Is(end, errOverdue):
		return p.overdue(p.last)
	case !errors.Is(end, errFinished):
		return end
	}
	if p.json {
		if err := p.line(p.last); err != nil {
			return err
		}
	}
	return p.result(p.last)
}

// watchRoot follows x until it ends or its deadline passes, and changes to another
// manager when one fails. It also renews the certificate of the user who watches, see selfRenewal.
func watchRoot(ctx context.Context, api *conn.Conn, limit time.Duration, x *progressView) error {
	outer := ctx
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	silence := time.AfterFunc(limit, func() { stop(errNoAnswer) })
	defer silence.Stop()
	var late *time.Timer
	var broke error
	self := selfRenewal{optional: isJustImported(api)}
	for {
		stream, err := conn.Watch(ctx, api, controlv1.ControlClient.WatchRoot, &controlv1.WatchRootRequest{}, broke)
		if err != nil && (broke == nil || errors.Is(err, broke)) && context.Cause(ctx) == nil {
			return err
		}
		for err == nil {
			var m *controlv1.WatchRootResponse
			if m, err = stream.Recv(); err != nil {
				silence.Reset(limit)
				break
			}
			silence.Stop()
			if late != nil {
				late.Stop()
				late = nil
			}
			if d, ok := x.timeLeft(m.GetRoot()); ok {
				late = time.AfterFunc(max(d, self.patience(api, m.GetRoot())), func() { stop(errOverdue) })
			}
			if end := x.update(m.GetRoot()); end != nil {
				if late != nil {
					late.Stop()
				}
				return x.finish(end)
			}
			if self.follow(ctx, api, m.GetRoot(), limit) {
				// The stream belongs to the former certificate. The managers may already have refused that, because the rotation
				// waited only for the new one.
				err = context.Canceled
			}
		}
		switch {
		case outer.Err() != nil:
			return iostreams.WithHint(outer.Err(), `the managers continue; "ctl swarm ca" shows the progress`)
		case errors.Is(context.Cause(ctx), errOverdue):
			return x.finish(errOverdue)
		case errors.Is(context.Cause(ctx), errNoAnswer):
			return iostreams.UnreachableError("use a longer --timeout; the operation continues, and \"ctl swarm ca\" shows its progress",
				"gave up after %v waiting for a manager to answer", limit)
		}
		broke = err
	}
}

// A selfRenewal gives the user who watches a rotation a certificate of the next root.
type selfRenewal struct {
	// optional is true if the context is renewed only for a rotation that would end it.
	optional        bool
	failed, renewed bool
}

// isJustImported reports whether a renewal of the current context would probably end the file of a pipeline.
func isJustImported(api *conn.Conn) bool {
	who, _ := api.Context()
	return who != nil && who.IsJustImported()
}

// renewalPatience is the time in which the leader ends a rotation that has waited only for the user who watches.
const renewalPatience = 10 * time.Second

// patience returns for how long a rotation does not count as overdue, because the user's own renewal may end it.
func (s *selfRenewal) patience(api *conn.Conn, v *controlv1.RootView) time.Duration {
	if s.renewed || s.isDue(api, v) {
		return renewalPatience
	}
	return 0
}

// isDue reports whether the current context should get a certificate of the root that signs.
func (s *selfRenewal) isDue(api *conn.Conn, v *controlv1.RootView) bool {
	who, name := api.Context()
	r := v.GetRotation()
	if s.failed || name == "" || r == nil || s.optional && r.GetKeepsUsers() {
		return false
	}
	return r.GetPhase() != modelv1.RootPhase_ROOT_PHASE_TRUST && !who.Credential.SignedBy(ca.RootDigest(r.GetTarget()))
}

// follow renews the certificate of the current context once the next root signs, and then
// uses it: all streams have to be opened again. It reports whether it did so. It reports a failure only once, because the
// rotation also lists users that have not renewed.
func (s *selfRenewal) follow(ctx context.Context, api *conn.Conn, v *controlv1.RootView, limit time.Duration) (switched bool) {
	if !s.isDue(api, v) {
		return false
	}
	_, name := api.Context()
	ctx, stop := context.WithTimeout(ctx, limit)
	defer stop()
	next, err := user.EnsureSignedBy(ctx, api, name, ca.RootDigest(v.GetRotation().GetTarget()))
	if err != nil {
		s.failed = true
		api.Streams().Warn("your certificate was signed by the previous root, and renewing it failed: " + err.Error())
		return false
	}
	api.SwitchContext(next)
	s.renewed = true
	return true
}
