package store

import (
	"context"
	"slices"
	"sync"

	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// conflictQueues holds the queues for objects on which updates conflicted, one queue per object. A
// queue exists only while an update is in it. So their number is limited by the objects
// that the running updates rely on.
//
// One lock for all updates that conflicted is not enough: new updates of the object would win
// until the waiting one is aborted, and a conflict on one object would wait for the
// writers of another.
type conflictQueues struct {
	mu          sync.Mutex // guards by and the counts in it; no I/O under this lock
	byObjectKey map[string]*conflictQueue
}

// conflictQueue is the queue for one object.
type conflictQueue struct {
	turn    chan struct{} // capacity 1: full while an update has its turn
	waiting int           // updates that have their turn or wait for it
}

// objectKey returns the key of a queue, made from the kind and key of its object.
func objectKey(kind logv1.Kind, key []byte) string { return string(rune(kind)) + string(key) }

// objectsOf returns the objects that a unit relies on or claims.
func objectsOf(u *logv1.Unit) []string {
	var out []string
	for _, e := range u.GetExpects() {
		out = append(out, objectKey(e.GetKind(), e.GetKey()))
	}
	for _, op := range u.GetOperations() {
		for _, c := range []*modelv1.Claim{op.GetClaim(), op.GetRelease()} {
			if c != nil {
				out = append(out, objectKey(KindClaim, ClaimKey(c.GetKind(), c.GetKey())))
			}
		}
	}
	return out
}

// A queueTicket holds the queue positions of one update. It belongs to one goroutine.
type queueTicket struct {
	queues *conflictQueues
	held   []string // objects at which the update has its turn, ascending
}

// contendedObjects returns the objects that u relies on, that other updates queue for, and at
// which q does not have its turn.
func (q *queueTicket) contendedObjects(u *logv1.Unit) (out []string) {
	q.queues.mu.Lock()
	defer q.queues.mu.Unlock()
	if len(q.queues.byObjectKey) == 0 {
		return nil
	}
	for _, s := range objectsOf(u) {
		if q.queues.byObjectKey[s] != nil && !slices.Contains(q.held, s) {
			out = append(out, s)
		}
	}
	return out
}

// join waits until q has its turn at keys, in addition to those that it holds, or until
// ctx ends. All updates take turns in ascending order, so no deadlock can occur. For
// this, join gives back the turns after a new object in that order and waits for them
// again.
func (q *queueTicket) join(ctx context.Context, keys ...string) error {
	all := append(slices.Clone(q.held), keys...)
	slices.Sort(all)
	all = slices.Compact(all)
	same := 0
	for same < len(q.held) && q.held[same] == all[same] {
		same++
	}
	q.releaseFrom(same)
	for _, s := range all[same:] {
		if err := q.waitForTurn(ctx, s); err != nil {
			return err
		}
	}
	return nil
}

func (q *queueTicket) waitForTurn(ctx context.Context, s string) error {
	queue := q.queues.enter(s)
	select {
	case queue.turn <- struct{}{}:
		q.held = append(q.held, s)
		return nil
	case <-ctx.Done():
		q.queues.exit(s)
		return context.Cause(ctx)
	}
}

// releaseFrom ends all turns from index n on.
func (q *queueTicket) releaseFrom(n int) {
	for _, s := range q.held[n:] {
		<-q.queues.exit(s).turn
	}
	q.held = q.held[:n]
}

// enter adds an update to the queue for s.
func (q *conflictQueues) enter(s string) *conflictQueue {
	q.mu.Lock()
	defer q.mu.Unlock()
	queue := q.byObjectKey[s]
	if queue == nil {
		if q.byObjectKey == nil {
			q.byObjectKey = make(map[string]*conflictQueue)
		}
		queue = &conflictQueue{turn: make(chan struct{}, 1)}
		q.byObjectKey[s] = queue
	}
	queue.waiting++
	return queue
}

// exit removes an update from the queue for s. It deletes an empty queue.
func (q *conflictQueues) exit(s string) *conflictQueue {
	q.mu.Lock()
	defer q.mu.Unlock()
	queue := q.byObjectKey[s]
	if queue.waiting--; queue.waiting == 0 {
		delete(q.byObjectKey, s)
	}
	return queue
}
