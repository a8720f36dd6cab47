package keys

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// A Rotation shows a root rotation.
type Rotation struct {
	API *conn.Conn
	// Abort reports that the command requested the abort, so that it is a success.
	Abort bool
	// JSON prints one line for each change. Quiet prints only errors.
	JSON, Quiet bool
	// Silent leaves the standard output to the caller, and shows only the progress.
	Silent bool

	id   []byte
	last *controlv1.RootView // that Follow has seen
}

func (rot *Rotation) view() *progressView { return newProgressView(rot.API, rot, rot.JSON, rot.Quiet) }

// Detach reports that the rotation continues in the background.
func (rot *Rotation) Detach(v *controlv1.RootView) error { return rot.view().detach(v) }

// Follow shows the rotation in v until it ends or its deadline passes. It gives up when no
// manager has answered for limit.
func (rot *Rotation) Follow(ctx context.Context, v *controlv1.RootView, limit time.Duration) error {
	rot.id = v.GetRotation().GetId()
	if v.GetRotation() == nil { // the rotation ended before the first view
		rot.id = v.GetLast().GetId()
	}
	p := rot.view()
	err := watchRoot(ctx, rot.API, limit, p)
	rot.last = p.last
	return err
}

// Show prints the root and whether it is being rotated.
func (rot *Rotation) Show(v *controlv1.RootView) error {
	if rot.JSON {
		return rot.view().line(v)
	}
	s := rot.API.Streams()
	l := newCALine(v)
	if v.GetCondemnation() != nil {
		c := newCompromisedLine(v)
		s.Warn(fmt.Sprintf("%s may be compromised, and the keys and tokens that it knew are being replaced (%s); show the progress with: ctl node demote --compromised %s", c.nodeNames(), c.Step, c.nodeRefs()))
	}
	switch {
	case v.GetRotation() != nil && l.Overdue:
		s.Warn("a root rotation is in progress and its deadline has passed; it waits for " + l.names())
	case v.GetRotation().GetWaitsForLogins():
		s.Info("a scheduled root rotation is in progress (%s, %d of %d nodes have renewed); show what it waits for with: ctl swarm ca --format json", l.State, l.Renewed, l.Nodes)
	case v.GetRotation() != nil:
		s.Info("a root rotation is in progress (%s, %d of %d nodes have renewed); show the progress with: ctl swarm ca --rotate", l.State, l.Renewed, l.Nodes)
	case l.Behind > 0:
		s.Warn("the last root rotation ended without " + l.names())
	}
	if rot.Quiet {
		return nil
	}
	_, err := io.WriteString(s.Out, pemOf(v.GetCertificates()))
	return err
}

func (rot *Rotation) detached(*controlv1.RootView) error {
	return rot.API.Streams().Println("The root rotation continues in the background; show its state with: ctl swarm ca --format json")
}

func (rot *Rotation) status(v *controlv1.RootView) status { return newCALine(v) }

func (rot *Rotation) check(v *controlv1.RootView) error {
	r := v.GetRotation()
	switch {
	case r != nil && bytes.Equal(r.GetId(), rot.id):
		return nil
	case r == nil && bytes.Equal(v.GetLast().GetId(), rot.id):
		return errFinished
	case r != nil:
		return iostreams.WithHint(fmt.Errorf("the rotation was replaced by another one, requested by %s", r.GetBy()), "follow the new rotation with: ctl swarm ca --rotate")
	}
	return iostreams.WithHint(errors.New("the rotation has ended, and its result is no longer stored because another rotation followed"), "show the current root with: ctl swarm ca")
}

// leftBehindHint describes what to do with nodes and users that did not renew. The list has the nodes first, and lacks the
// users if the caller may not see them.
func leftBehindHint(stragglers []caStraggler) string {
	const users = "issue new certificates to users: ctl user renew USER -o FILE"
	if len(stragglers) == 0 || stragglers[0].Kind != "node" {
		return users
	}
	return `join these nodes again ("ctl swarm leave --force", then "ctl swarm join"; first "ctl node demote" for a manager), and then remove their old records with "ctl node rm ID"; ` + users
}

func (rot *Rotation) result(v *controlv1.RootView) error {
	l := newCALine(v)
	switch {
	case l.State == "aborted" && !rot.Abort:
		return iostreams.WithHint(errors.New("the rotation was aborted: the previous root stays in use"), `"ctl events --since 1h" shows when`)
	case l.Behind > 0:
		return &iostreams.Error{Code: iostreams.ExitPartial, Hint: leftBehindHint(l.Stragglers),
			Err: fmt.Errorf("the rotation ended, but these nodes or users have not renewed (%d): %s", l.Behind, l.names())}
	case rot.Quiet || rot.JSON || rot.Silent:
		return nil
	}
	_, err := io.WriteString(rot.API.Streams().Out, pemOf(v.GetCertificates()))
	return err
}

func (rot *Rotation) overdue(v *controlv1.RootView) error {
	l := newCALine(v)
	return &iostreams.Error{Code: iostreams.ExitDeadline, Hint: `reconnect or remove them (ctl node rm, ctl user rm), end the rotation without them: "ctl swarm ca --rotate --on-straggler quarantine", or abort it: "ctl swarm ca --abort"`,
		Err: fmt.Errorf("the deadline has passed, and the rotation still waits for these nodes or users (%d): %s", l.Behind, l.names())}
}
