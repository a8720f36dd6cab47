package store

import (
	"github.com/skep-project/skep/internal/id"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

// A Change reports that an object was written or deleted. Read the current object from
// the Snapshot.
type Change struct {
	Kind  logv1.Kind
	Key   []byte
	Index uint64
	// Service is the service of a task or revision, Node the node of a task or member.
	// They are also set after a deletion.
	Service, Node id.ID
	Deleted       bool
	// Observed reports that only the observed state of a task changed, or only the steps of a deployment.
	Observed bool
	// Was is the previous version of a task; nil for a new task and for other objects.
	Was *Task
	// Note is the message of a change of KindNote, which has no Key.
	Note *logv1.Event
	// Initiator has asked for the change. It is nil for the work of the cluster on tasks and nodes.
	Initiator *logv1.Initiator
}

// ID returns the id in Key for a task, service, node, user, token, deployment or the cluster. For a
// revision it returns the id of its service, for other kinds zero.
func (c Change) ID() id.ID {
	if c.Kind == KindRevision {
		return c.Service
	}
	return id.Of(c.Key)
}

// An Observer receives every state change in order, on the goroutine that applies
// entries. It must be fast and must not block.
type Observer interface {
	// Published is called once per index with the state before and after it, and the
	// changes in order.
	Published(before, after *Snapshot, changes []Change)
	// Restored is called after a snapshot replaced the state.
	Restored(now *Snapshot)
}

// Observe sets the store's only Observer. Call it before the first Apply or Restore.
func (s *Store) Observe(o Observer) { s.observer = o }
