// Package request carries out what all handlers of the control API owe a request. Change commits it once, however often
// the client sends it. A UseRecorder records what the log does not show. CheckLevel refuses what the swarm does not
// support yet.
//
// The handlers check the content of a request. Package rpc authorizes the caller, and package store keeps the answers.
//
// Invariant: a repeated request changes nothing and gets the first answer (see "Idempotent requests" in ordering-rules.md).
package request

import (
	"context"
	"crypto/sha256"
	"errors"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

// A Message is a request that changes the state.
type Message interface {
	proto.Message
	GetRequestId() []byte
}

// requestIDBytes is the size of a request id in bytes.
const requestIDBytes = 16

// identify returns the identity of a request: the caller, the request id and a hash of
// the content. The hash detects the use of one id for two different requests.
func identify(ctx context.Context, msg Message) (*logv1.Request, error) {
	if n := len(msg.GetRequestId()); n != requestIDBytes {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "request id of %d bytes: want %d", n, requestIDBytes)
	}
	caller, ok := rpc.FromContext(ctx)
	if !ok {
		return nil, rpc.Errorf(errdefs.ErrPermissionDenied, "the caller is unknown")
	}
	data, err := proto.MarshalOptions{Deterministic: true}.Marshal(msg)
	if err != nil {
		return nil, err
	}
	h := sha256.New()
	h.Write([]byte(msg.ProtoReflect().Descriptor().FullName())) // a hash never returns a write error
	h.Write([]byte{0})
	h.Write(data)
	return &logv1.Request{Caller: caller.Key(), Id: msg.GetRequestId(), Hash: h.Sum(nil)}, nil
}

// An Answer is the result of a change: the index of its entry and its object, if it has
// one. Repeated is true if an earlier attempt of the same request made the change.
type Answer struct {
	Index    uint64
	Object   id.ID
	Repeated bool
}

// Change makes the change that msg requests. A repeated request changes nothing and gets
// the first answer. Change refuses a request with a setting above the feature level of the swarm.
//
// prepare checks the request and returns the id of its object, or the zero id for the
// cluster. It does not run for a repeated request, because the retry of a removal does not
// find its object. fn is the transaction for this object; it can run several times.
func Change(ctx context.Context, db *store.DB, msg Message, prepare func(*store.Snapshot) (id.ID, error), fn func(*store.Tx, id.ID) error) (Answer, error) {
	req, err := identify(ctx, msg)
	if err != nil {
		return Answer{}, err
	}
	snap := db.Snapshot()
	if snap.Answered(req.GetCaller(), req.GetId()) != nil {
		a, err := update(ctx, db, req, func(*store.Tx) error { return nil })
		if err != nil || a.Repeated {
			return a, err
		}
	}
	if err := CheckLevel(snap, msg, completedSettings...); err != nil {
		return Answer{}, err
	}
	x, err := prepare(snap)
	if err != nil {
		return Answer{}, err
	}
	if !x.IsZero() {
		req.Objects = [][]byte{x.Bytes()}
	}
	a, err := update(ctx, db, req, func(tx *store.Tx) error {
		guard, isGuarded := ctx.Value(guardKey{}).(func(*store.Tx, id.ID) error)
		if err := fn(tx, x); err != nil || !isGuarded {
			return err
		}
		return guard(tx, x)
	})
	if !a.Repeated {
		a.Object = x
	}
	return a, err
}

type guardKey struct{}

// WithGuard returns a context with which the transaction of [Change] ends with guard, which gets the object of the request. So the
// leader can record that it has made a change, or refuse the change, in the same entry.
func WithGuard(ctx context.Context, guard func(*store.Tx, id.ID) error) context.Context {
	return context.WithValue(ctx, guardKey{}, guard)
}

// IsAnswered reports whether an earlier attempt of msg has made its change. It returns an error for a request without a
// valid id or a caller.
func IsAnswered(ctx context.Context, snap *store.Snapshot, msg Message) (bool, error) {
	req, err := identify(ctx, msg)
	return err == nil && snap.Answered(req.GetCaller(), req.GetId()) != nil, err
}

// update runs fn as the transaction of req, unless the store has the answer to req.
func update(ctx context.Context, db *store.DB, req *logv1.Request, fn func(*store.Tx) error) (Answer, error) {
	index, err := db.Update(ctx, req, fn)
	d, ok := errors.AsType[*store.Duplicate](err)
	if !ok {
		return Answer{Index: index}, err
	}
	a := Answer{Index: d.Index, Repeated: true}
	if len(d.Objects) > 0 {
		a.Object = d.Objects[0]
	}
	return a, nil
}

// OutOfSequence returns the error for a change that is based on an old version.
func OutOfSequence(thing string, have, from uint64) error {
	return rpc.Refuse(rpc.Errorf(errdefs.ErrAborted, "%s: %s is at version %d, the change is based on version %d", phrase.OutOfSequence, thing, have, from),
		"read it again and repeat the change")
}
