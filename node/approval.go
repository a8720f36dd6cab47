package node

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/client"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/sealed"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// joinRetryInterval is the approximate interval at which a node asks whether an operator has
// accepted it. At this rate the 256 nodes that may wait use a quarter of the
// unauthenticated calls that managers answer.
const joinRetryInterval = 10 * time.Second

// pendingJoin is the state of a node that an operator has to accept first. The request to join
// is on disk, so the node continues to wait after "ctl swarm join" ends and after a
// reboot.
type pendingJoin struct {
	// on is the managers' last answer; nil if the node does not wait.
	on *client.PendingError
	// fault is the error of the last request; nil if it succeeded.
	fault error
	// token is the join token of the current wait, or of the last one since the daemon
	// started.
	token ca.Token
}

func (j pendingJoin) usesToken(token ca.Token) bool {
	return j.token.Digest == token.Digest && !token.Secret.IsZero() && j.token.Secret.Equal(token.Secret)
}

// message describes the wait and the last error.
func (j pendingJoin) message() string {
	text := fmt.Sprintf("this node waits for an operator to accept it; its key is %s", j.on.Key.Fingerprint())
	if j.fault != nil {
		text += "; retrying, last error: " + j.fault.Error()
	}
	return text
}

func (n *Node) setWait(j pendingJoin) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.wait = j
}

func (n *Node) currentWait() pendingJoin {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.wait
}

// errAlreadyAccepted ends a repeated join with a token by which this node has been accepted since
// its daemon started.
var errAlreadyAccepted = errors.New("this node was already accepted")

// beginJoin calls tryJoin for a command, whose context is caller. The attempt outlasts an interrupted command, so the state of the node
// shows the attempt, and then its error if the command has not received it.
func (n *Node) beginJoin(ctx, caller context.Context, token ca.Token, req *localv1.JoinRequest) error {
	if n.currentWait().on != nil { // the state describes the wait for an operator
		return n.tryJoin(ctx, token, req)
	}
	n.set(localv1.State_STATE_PENDING, nil, fmt.Errorf("waiting for a manager at %s to let this node join", strings.Join(req.GetRemotes(), ", ")))
	err := n.tryJoin(ctx, token, req)
	if err != nil && n.currentWait().on == nil {
		if caller.Err() != nil {
			n.joinFailure = err
		}
		n.set(localv1.State_STATE_INACTIVE, nil, n.joinFailure) // before the caller of the command reads the state
	}
	return err
}

// tryJoin requests a certificate once and records the result.
func (n *Node) tryJoin(ctx context.Context, token ca.Token, req *localv1.JoinRequest) error {
	err := n.enroll(ctx, token, req)
	if on, waits := errors.AsType[*client.PendingError](err); waits {
		return cmp.Or(n.saveJoin(token, req, on), err)
	}
	switch was := n.currentWait(); {
	case err == nil && was.on != nil && was.usesToken(token):
		n.setWait(pendingJoin{token: token})
		return n.keys.ClearRequest()
	case err == nil:
		n.setWait(pendingJoin{})
		return n.keys.ClearRequest()
	case was.on != nil && was.usesToken(token) && errdefs.IsPermissionDenied(err):
		// An operator rejected the request, or it expired, so a retry cannot succeed.
		n.setWait(pendingJoin{})
		return errors.Join(err, n.keys.ClearRequest())
	case was.on != nil && was.usesToken(token):
		was.fault = err
		n.setWait(was)
	}
	return err
}

// saveJoin saves the request to join, unless it is already on disk.
func (n *Node) saveJoin(token ca.Token, req *localv1.JoinRequest, on *client.PendingError) error {
	text, err := proto.MarshalOptions{Deterministic: true}.Marshal(req)
	if err != nil {
		return fmt.Errorf("save join request: %w", err)
	}
	if kept, err := n.keys.LoadRequest(); err != nil || !kept.Equal(sealed.NewSecret(text)) {
		if err := n.keys.SaveRequest(sealed.NewSecret(text)); err != nil {
			return err
		}
	}
	n.setWait(pendingJoin{on: on, token: token})
	n.set(localv1.State_STATE_PENDING, nil, nil) // before the caller of the command reads the state
	return nil
}

// savedJoin returns the saved request to join, or nil if the node does not wait.
func (n *Node) savedJoin(ctx context.Context) *localv1.JoinRequest {
	text, err := n.keys.LoadRequest()
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	req := &localv1.JoinRequest{}
	if err == nil {
		err = proto.Unmarshal(text.Reveal(), req)
	}
	if err != nil {
		n.cfg.Log.LogAttrs(ctx, slog.LevelError, "reading the saved join request failed; join again", slog.Any("err", err))
		return nil
	}
	return req
}

// resume continues a wait that began before the daemon restarted.
func (n *Node) resume(req *localv1.JoinRequest) (pendingJoin, error) {
	if j := n.currentWait(); j.on != nil {
		return j, nil
	}
	token, err := ca.ParseToken(req.GetToken())
	if err != nil {
		return pendingJoin{}, err
	}
	key, err := n.keys.Pending()
	if err != nil {
		return pendingJoin{}, err
	}
	public, err := x509.MarshalPKIXPublicKey(key.Public())
	if err != nil {
		return pendingJoin{}, fmt.Errorf("the key of this node: %w", err)
	}
	p := pendingJoin{on: &client.PendingError{Key: sha256.Sum256(public)}, token: token}
	n.setWait(p)
	return p, nil
}

// awaitAcceptance waits until an operator accepts this node, or until it has executed a
// command. It returns an error if the node is rejected.
func (n *Node) awaitAcceptance(ctx context.Context, req *localv1.JoinRequest) error {
	j, err := n.resume(req)
	if err != nil {
		return errors.Join(fmt.Errorf("resume the join: %w", err), n.keys.ClearRequest())
	}
	n.set(localv1.State_STATE_PENDING, nil, nil)
	first := joinRetryInterval
	if j.on.Node.IsZero() { // first request since the daemon started
		first = 0
	}
	due := time.NewTimer(first)
	defer due.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case c := <-n.commands:
			c.done <- n.execute(ctx, c)
			return nil
		case <-due.C:
		}
		err := n.tryJoin(ctx, j.token, req)
		if err == nil || n.currentWait().on == nil {
			return err
		}
		due.Reset(joinRetryInterval*9/10 + rand.N(joinRetryInterval/5))
	}
}

// describeWait adds the state of a waiting node to the response of "ctl info".
func (n *Node) describeWait(out *localv1.InfoResponse) {
	j := n.currentWait()
	if j.on == nil {
		return
	}
	out.PendingKey, out.Error = j.on.Key[:], j.message()
	if !j.on.Node.IsZero() {
		out.Node, out.PendingUntil = j.on.Node.Bytes(), j.on.Until.UnixNano()
	}
}

// errPending returns the error for an action that a waiting node cannot do.
func errPending(j pendingJoin) error {
	return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "%s", j.message()),
		`accept it with "ctl node accept" on a manager, or cancel the join with "ctl swarm leave"`)
}

// refuseIfTaken returns an error if this node is in a cluster or waits to join one.
func (n *Node) refuseIfTaken(ctx context.Context, life *member) error {
	if j := n.currentWait(); life == nil && j.on != nil {
		return errPending(j)
	}
	return refuseIfMember(ctx, life)
}
