package keys

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/contextstore"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/user"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Job is one run of "ctl swarm rotate". It keeps no state of its own: the next run finds out from the swarm what is left to do.
type Job struct {
	API *conn.Conn
	// Limit is the time limit of each call.
	Limit time.Duration
	// Tokens rotates the default join tokens.
	Tokens bool
	// UnlockKeys rotates the unlock key and stores it, unless it is nil.
	UnlockKeys UnlockKeyStore
	// Root rotates the root with this request, unless it is nil. A rotation in progress keeps its deadline and policy.
	Root *controlv1.RotateRootRequest

	root     *controlv1.RootView // the newest one
	followed bool                // it shows the rotation of this run
	rotated  []string
	id       id.ID // names this run in its reservation of the unlock key
}

// jobLine is the last line of a Job. Fields are added but never removed.
type jobLine struct {
	*caLine // nil unless the run has begun or followed a root rotation
	// Rotated lists what this run has replaced or has seen replaced: tokens, unlock-key and root.
	Rotated  []string `json:"rotated"`
	ExitCode int      `json:"exit_code"`
	Error    string   `json:"error,omitempty"`
}

// Run rotates the keys, renews the certificate of the context and prints the result. It stops at the first failure.
func (j *Job) Run(ctx context.Context) error {
	j.API.LeaveRenewalToCaller() // an earlier renewal could end the rotation in progress, and this run would start another
	before, _ := j.API.Context()
	renews := !isJustImported(j.API) // a rotation can take longer than the import counts as new
	err := j.rotate(ctx)
	if renews && j.root != nil && ctx.Err() == nil && iostreams.Code(err) != iostreams.ExitUnreachable {
		err = cmp.Or(err, j.renewCertificate(ctx, before))
	}
	line := jobLine{Rotated: append([]string{}, j.rotated...), ExitCode: iostreams.Code(err)}
	if j.followed {
		line.caLine = new(newCALine(j.root))
	}
	switch {
	case err != nil && ctx.Err() != nil:
		line.Error = "interrupted; the next run ends the work"
	case err != nil:
		line.Error = err.Error()
	}
	text, printErr := json.Marshal(line)
	if printErr == nil {
		printErr = j.API.Streams().Println("%s", text)
	}
	return cmp.Or(err, printErr)
}

func (j *Job) rotate(ctx context.Context) error {
	if err := j.readRoot(ctx); err != nil {
		return err
	}
	if err := j.check(ctx); err != nil {
		return err
	}
	atStart := j.root
	if j.Tokens {
		if err := j.rotateTokens(ctx); err != nil {
			return err
		}
	}
	if j.UnlockKeys != nil {
		if err := j.rotateUnlockKey(ctx); err != nil {
			return err
		}
	}
	if j.Root == nil {
		return nil
	}
	return j.rotateRoot(ctx, atStart)
}

// check refuses a run with a part that cannot succeed, so that the other parts change nothing.
func (j *Job) check(ctx context.Context) error {
	if j.Root != nil && j.root.GetRotation() == nil {
		if err := j.checkNewRotation(); err != nil {
			return err
		}
	}
	if j.UnlockKeys == nil {
		return nil
	}
	if err := j.UnlockKeys.Check(); err != nil {
		return err
	}
	_, err := j.readUnlockKey(ctx) // fails without autolock
	return err
}

func (j *Job) checkNewRotation() error {
	if j.root.GetExternal() {
		return iostreams.WithHint(errors.New("nothing was rotated: the root belongs to an external CA, and only the holder of its key can sign the next root"),
			"name each other key that the command should rotate, and omit root, as in: ctl swarm rotate tokens")
	}
	least := clusterspec.MinRootDeadline
	if who, _ := j.API.Context(); who != nil && who.Role != modelv1.UserRole_USER_ROLE_ADMIN {
		least = clusterspec.MinRotatorDeadline
	}
	if d := time.Duration(j.Root.GetDeadline()); d != 0 && d < least || d > clusterspec.MaxRootDeadline {
		return fmt.Errorf("nothing was rotated: --deadline %v: your role may set %v to %v", d, least, clusterspec.MaxRootDeadline)
	}
	return nil
}

// call makes one call within the time limit. Each call of a job can be repeated by the next run, so its exit code is 3
// whenever no manager could answer.
func call[Q, A any](ctx context.Context, j *Job, send func(context.Context, *conn.Conn, conn.Method[Q, A], Q) (A, error), method conn.Method[Q, A], q Q) (A, error) {
	limited, stop := context.WithTimeout(ctx, j.Limit)
	defer stop()
	a, err := send(limited, j.API, method, q)
	if ctx.Err() == nil && iostreams.Code(err) == iostreams.ExitError && (conn.Retryable(err) || errors.Is(err, context.DeadlineExceeded)) {
		return a, iostreams.UnreachableError(cmp.Or(rpc.HintOf(err), "run the command again"), "%v", err)
	}
	return a, err
}

func (j *Job) readRoot(ctx context.Context) error {
	resp, err := call(ctx, j, conn.ReadForChange, controlv1.ControlClient.GetRoot, &controlv1.GetRootRequest{})
	if err == nil {
		j.root = resp.GetRoot()
	}
	return err
}

func (j *Job) done(name, message string) {
	j.rotated = append(j.rotated, name)
	j.API.Streams().Info("%s", message)
}

func (j *Job) rotateTokens(ctx context.Context) error {
	for _, role := range []modelv1.Role{modelv1.Role_ROLE_WORKER, modelv1.Role_ROLE_MANAGER} {
		_, err := call(ctx, j, conn.Change, controlv1.ControlClient.RotateJoinToken, &controlv1.RotateJoinTokenRequest{RequestId: conn.RequestID(), Role: role})
		if rpc.IsNoDefaultTokens(err) {
			j.API.Streams().Info("the swarm has no default join tokens to rotate")
			return nil
		}
		if err != nil {
			return err
		}
	}
	j.done("tokens", "the default join tokens are rotated")
	return nil
}

// beginRotation starts a root rotation, unless one was in progress at some time of this run.
func (j *Job) beginRotation(ctx context.Context, atStart *controlv1.RootView) error {
	for try := 1; ; try++ {
		if err := j.readRoot(ctx); err != nil {
			return err
		}
		msg := j.Root
		if j.root.GetRotation() != nil || !bytes.Equal(j.root.GetLast().GetId(), atStart.GetLast().GetId()) {
			j.API.Streams().Info("following the root rotation that has already begun, with its own deadline and policy")
			if !j.root.GetRotation().GetWaitsForLogins() {
				return nil
			}
			msg = &controlv1.RotateRootRequest{RequestId: msg.GetRequestId()} // ends only that wait, which can take days
		}
		resp, err := call(ctx, j, conn.Change, controlv1.ControlClient.RotateRoot, msg)
		if !conn.RetriesConflict(err, try) {
			j.root = cmp.Or(resp.GetRoot(), j.root)
			return err
		}
	}
}

func (j *Job) rotateRoot(ctx context.Context, atStart *controlv1.RootView) error {
	if err := j.beginRotation(ctx, atStart); err != nil {
		return err
	}
	j.followed = true
	rotation := &Rotation{API: j.API, Silent: true}
	err := rotation.Follow(ctx, j.root, j.Limit)
	j.root = cmp.Or(rotation.last, j.root)
	switch code := iostreams.Code(err); {
	case rpc.IsEndedLogin(err):
		who, _ := j.API.Context()
		return &iostreams.Error{Code: iostreams.ExitDeadline, Err: fmt.Errorf("the login %s has ended before the root rotation, which continues", who.Name()),
			Hint: "the next run follows it: ctl login && ctl swarm rotate root"}
	case code == iostreams.ExitOK || code == iostreams.ExitPartial:
		j.done("root", "the root is rotated")
		j.API.Streams().Info(NewBackupText)
	}
	return err
}

// renewCertificate extends the access of a stored context. The end of a login does not move. before is the context at the start of the run.
func (j *Job) renewCertificate(ctx context.Context, before *contextstore.Context) error {
	who, name := j.API.Context()
	if name == "" || who.Login != nil {
		return nil
	}
	ctx, stop := context.WithTimeout(ctx, j.Limit)
	defer stop()
	next, err := user.Renew(ctx, j.API, name)
	if err != nil && !rpc.IsEarlyRenewal(err) {
		return fmt.Errorf("renew the certificate of context %s: %w", name, err)
	}
	was, now := before.Credential.Identity, cmp.Or(next, who).Credential.Identity
	if now.NotAfter.Sub(now.NotBefore) < was.NotAfter.Sub(was.NotBefore)*3/4 { // nobody reads the warnings of a job
		return &iostreams.Error{Code: iostreams.ExitPartial, Hint: "renew it with a timer of its own: ctl user renew --if-due",
			Err: fmt.Errorf("the new certificate of context %s is shorter than the previous one, and expires at %s", name, now.NotAfter.UTC().Format(time.RFC3339))}
	}
	return nil
}
