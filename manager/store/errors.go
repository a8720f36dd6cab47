package store

import (
	"fmt"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/id"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

// A Conflict reports that a unit was not applied, because the state differs from the one
// that the unit relies on. DB.Update retries it; the reconcile loop plans again. It wraps
// errdefs.ErrConflict.
type Conflict struct {
	// Kind and Key name the conflicting object.
	Kind logv1.Kind
	Key  []byte
	// What is the cause, for example "has version 12, expected 10".
	What string
}

// Error names the object and the cause.
func (c *Conflict) Error() string {
	return fmt.Sprintf("%s %s %s", kindName(c.Kind), keyName(c.Kind, c.Key), c.What)
}

// Unwrap makes a Conflict an errdefs.ErrConflict.
func (*Conflict) Unwrap() error { return errdefs.ErrConflict }

// A Duplicate reports that a transaction with the same request id was applied before. The
// store does not apply it again.
type Duplicate struct {
	// Objects are the ids of the objects that the first request created.
	Objects []id.ID
	// Hash is the hash of the first request. If the new request has another hash, the
	// caller used one id for two requests.
	Hash []byte
	// Index is the index of the entry that applied the first request.
	Index uint64
}

// Error names the entry that applied the request.
func (d *Duplicate) Error() string {
	return fmt.Sprintf("the request was answered by entry %d", d.Index)
}

// Unwrap makes a Duplicate an errdefs.ErrAlreadyExists.
func (*Duplicate) Unwrap() error { return errdefs.ErrAlreadyExists }

// A Partial reports that some units of a transaction conflicted. The other units were
// applied.
type Partial struct {
	// Units are the numbers of the dropped units, ascending. Conflicts has the cause for
	// each of them.
	Units     []int
	Conflicts []*Conflict
}

// Error returns the number of dropped units and the first cause.
func (p *Partial) Error() string {
	return fmt.Sprintf("%d units dropped, the first because %v", len(p.Units), p.Conflicts[0])
}

// Unwrap makes a Partial an errdefs.ErrConflict.
func (*Partial) Unwrap() error { return errdefs.ErrConflict }

// An Unreadable reports an entry that this version does not understand. The store applies
// no part of it and stays at the previous index. The manager must stop with this error,
// because replicas differ after a skipped entry.
type Unreadable struct {
	Index uint64
	What  string
}

// Error says what this version does not understand and how to solve it.
func (u *Unreadable) Error() string {
	return fmt.Sprintf("log entry %d: %s: this version is too old for this log; install the version the other managers run", u.Index, u.What)
}

// Unwrap makes an Unreadable an errdefs.ErrNotImplemented.
func (*Unreadable) Unwrap() error { return errdefs.ErrNotImplemented }
