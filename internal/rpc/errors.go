package rpc

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	rpcv1 "github.com/skep-project/skep/proto/skep/rpc/v1"
)

// NoLeader is the error text of a call that needs the leader and found none in time.
const NoLeader = "The swarm does not have a leader. It's possible that too few managers are online. " +
	"Make sure more than half of the managers are online."

// Removed is the error text of a manager that was removed while it was off.
const Removed = "this node was removed from the swarm, or joined it after the backup that was restored"

// LeftBehind is the error text of a manager whose disk hangs.
const LeftBehind = "the disk of this manager does not answer, and the other managers continue without it"

// kindError is an error with its own text and an errdefs kind.
type kindError struct {
	kind error
	msg  string
}

func (e *kindError) Error() string { return e.msg }
func (e *kindError) Unwrap() error { return e.kind }

// Errorf returns an error of the given kind (one of containerd/errdefs) whose text is
// only the formatted message. Use fmt.Errorf with %w to include the text of the kind.
func Errorf(kind error, format string, args ...any) error {
	return &kindError{kind: kind, msg: fmt.Sprintf(format, args...)}
}

// refusalError is an error with details that the client acts on.
type refusalError struct {
	err     error
	refusal *rpcv1.Refusal
}

func (e *refusalError) Error() string { return e.err.Error() }
func (e *refusalError) Unwrap() error { return e.err }

// Refuse returns err with a hint and at most one act for the client. err must wrap an
// errdefs kind. hint is one sentence without a full stop that says what to do next, or
// empty. act is a *rpcv1.NotLeader, MustRejoin, NoQuorum, Behind, NotManager or Unknown.
func Refuse(err error, hint string, act ...proto.Message) error {
	r := &rpcv1.Refusal{Hint: hint}
	for _, a := range act {
		switch a := a.(type) {
		case *rpcv1.NotLeader:
			r.Act = &rpcv1.Refusal_NotLeader{NotLeader: a}
		case *rpcv1.MustRejoin:
			r.Act = &rpcv1.Refusal_MustRejoin{MustRejoin: a}
		case *rpcv1.NoQuorum:
			r.Act = &rpcv1.Refusal_NoQuorum{NoQuorum: a}
		case *rpcv1.Behind:
			r.Act = &rpcv1.Refusal_Behind{Behind: a}
		case *rpcv1.NotManager:
			r.Act = &rpcv1.Refusal_NotManager{NotManager: a}
		case *rpcv1.Unknown:
			r.Act = &rpcv1.Refusal_Unknown{Unknown: a}
		}
	}
	return &refusalError{err: err, refusal: r}
}

// RefusalOf returns the details that the client should act on, or nil. Callers must not
// change them.
func RefusalOf(err error) *rpcv1.Refusal {
	if r, ok := errors.AsType[*refusalError](err); ok {
		return r.refusal
	}
	return nil
}

// HintOf returns the hint of err, or "".
func HintOf(err error) string { return RefusalOf(err).GetHint() }

// RefuseNoLeader returns the error of a call that found no leader. unreachable names
// managers ("node-2 (10.0.0.2:2377)"); needed and reachable count voters.
func RefuseNoLeader(unreachable []string, needed, reachable int) error {
	hint := "every manager seems to respond, so try again in a moment; a slow network can delay an election"
	if len(unreachable) > 0 {
		hint = fmt.Sprintf("unreachable managers: %s; %d of the %d needed answer", strings.Join(unreachable, ", "), reachable, needed)
	}
	return Refuse(Errorf(errdefs.ErrUnavailable, "%s", NoLeader), hint, &rpcv1.NoQuorum{
		Unreachable: unreachable, Needed: uint32(max(0, needed)), Reachable: uint32(max(0, reachable))})
}

const leftBehindHint = `run the command on another manager; "ctl info" on this host shows its conditions`

// RefuseLeftBehind returns the error of a manager whose disk hangs while the others commit. Clients try the other managers.
func RefuseLeftBehind() error {
	return Refuse(Errorf(errdefs.ErrUnavailable, "%s", LeftBehind), leftBehindHint, &rpcv1.NoQuorum{})
}

// IsLeftBehind reports whether err is that of RefuseLeftBehind.
func IsLeftBehind(err error) bool { return HintOf(err) == leftBehindHint }

// outOfContactHint is the hint of RefuseOutOfContact. Clients recognise the refusal by it, so it must not change.
const outOfContactHint = "bring managers back, or start a new cluster from this one: ctl swarm init --force-new-cluster"

// RefuseOutOfContact returns the error of a manager that has been without a quorum for too long to answer stale reads.
func RefuseOutOfContact(silence, limit time.Duration) error {
	return Refuse(Errorf(errdefs.ErrUnavailable, "this manager has been out of contact with the quorum for %v, and answers stale reads for only %v",
		silence.Round(time.Second), limit), outOfContactHint)
}

// IsOutOfContact reports whether err is a result of RefuseOutOfContact.
func IsOutOfContact(err error) bool { return HintOf(err) == outOfContactHint }

// RefuseRemoved returns the error of a manager that was removed while it was off. It has no quorum, so clients
// try the other managers.
func RefuseRemoved() error {
	return Refuse(Errorf(errdefs.ErrUnavailable, "%s", Removed),
		`run the command on another manager; to use this host again: "ctl swarm leave --force", then "ctl swarm join"`, &rpcv1.NoQuorum{})
}

// OnManager returns the end of a hint that names a command for a manager: "on a manager", with
// the addresses of the known ones.
func OnManager(addresses []string) string {
	if len(addresses) == 0 {
		return "on a manager"
	}
	return "on a manager (addresses: " + strings.Join(addresses, ", ") + ")"
}

// RefuseNotManager returns the error of a call that needs a manager and reached another
// node. addresses are known managers.
func RefuseNotManager(addresses []string) error {
	hint := "run the command " + OnManager(addresses)
	if len(addresses) == 0 {
		hint += `, or make this node one: "ctl swarm init" or "ctl swarm join"`
	}
	return Refuse(Errorf(errdefs.ErrFailedPrecondition, "this node is not a manager"), hint,
		&rpcv1.NotManager{Addresses: addresses})
}

// toStatus converts an error to a gRPC status. Every error of the server passes through
// it.
func toStatus(err error) error {
	if err == nil {
		return nil
	}
	var st *status.Status
	if s, ok := status.FromError(err); ok && RefusalOf(err) == nil {
		return s.Err()
	}
	st = status.New(codeOf(err), err.Error())
	if r := RefusalOf(err); r != nil {
		if with, derr := st.WithDetails(r); derr == nil {
			st = with
		}
	}
	return st.Err()
}

func codeOf(err error) codes.Code {
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return codes.DeadlineExceeded
	case errors.Is(err, context.Canceled):
		return codes.Canceled
	case errdefs.IsConflict(err):
		return codes.Aborted // errgrpc would return FailedPrecondition
	}
	return status.Code(errgrpc.ToGRPC(errdefs.Resolve(err)))
}

// fromStatus converts a gRPC status to an error with an errdefs kind, the server's text
// and the refusal, if any. It is the client's inverse of toStatus.
func fromStatus(err error) error {
	s, ok := status.FromError(err)
	if err == nil || !ok {
		return err
	}
	out := error(&kindError{kind: kindOf(s.Code()), msg: s.Message()})
	for _, d := range s.Details() {
		if r, ok := d.(*rpcv1.Refusal); ok {
			r, out = addClockDifference(out, r, time.Now())
			return &refusalError{err: out, refusal: r}
		}
	}
	return out
}

// MarshalError encodes an error with its kind and its details for a message. Most errors
// travel in the status of a call, but a client of a stream has no status to send.
func MarshalError(err error) ([]byte, error) {
	return proto.Marshal(status.Convert(toStatus(err)).Proto())
}

// UnmarshalError returns the error that MarshalError has encoded.
func UnmarshalError(b []byte) error {
	p := status.New(codes.Unknown, "").Proto()
	if err := proto.Unmarshal(b, p); err != nil {
		return fmt.Errorf("decode an error: %w", err)
	}
	if codes.Code(p.GetCode()) == codes.OK {
		return errors.New("decode an error: its code is OK")
	}
	return fromStatus(status.FromProto(p).Err())
}

func kindOf(c codes.Code) error {
	kind := errgrpc.ToNative(status.Error(c, ""))
	if kind == nil {
		return errdefs.ErrUnknown
	}
	for _, k := range []error{context.Canceled, context.DeadlineExceeded} {
		if errors.Is(kind, k) {
			return k
		}
	}
	return errdefs.Resolve(kind)
}

// noDefaultTokens begins the message of RefuseNoDefaultTokens. Clients recognise the refusal by it, so it must not change.
const noDefaultTokens = "the swarm has no default join tokens"

// RefuseNoDefaultTokens returns the error for a request that needs default join tokens while they are off.
func RefuseNoDefaultTokens() error {
	return Refuse(Errorf(errdefs.ErrFailedPrecondition, noDefaultTokens+": they are disabled"),
		`create a token with "ctl swarm token create", or enable default join tokens with "ctl swarm update --default-join-tokens on"`)
}

// IsNoDefaultTokens reports whether err is a result of RefuseNoDefaultTokens.
func IsNoDefaultTokens(err error) bool {
	return errdefs.IsFailedPrecondition(err) && strings.HasPrefix(err.Error(), noDefaultTokens)
}
