package consensus

import (
	"context"
	"sync"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/skep-project/skep/internal/wait"
)

// inboxMessages and inboxBytes limit the peer messages that wait for the step goroutine.
// Messages beyond the limits are dropped; raft sends them again.
const (
	inboxMessages = 8192
	inboxBytes    = 64 << 20
)

// work is everything that the step goroutine takes from its inbox at once.
type work struct {
	proposals []*Proposal
	reads     []*Read
	forget    []*Read
	messages  []*raftpb.Message
	appended  []appendWork
	applied   []appliedWork
	calls     []func(*Core) // infrequent calls, run in order
}

type appliedWork struct {
	apply   *Apply
	changes []Accepted
	epoch   uint64
}

// inbox queues all work for the step goroutine, which takes everything at once. One
// wake-up serves any number of senders.
type inbox struct {
	wake chan struct{} // capacity 1: signals that there is work

	mu         sync.Mutex // guards the fields below
	work       work
	count      int // number of proposals
	bytes      int // size of proposals
	msgs       int // size of messages
	spaceFreed chan struct{}
}

func newInbox() *inbox {
	return &inbox{wake: make(chan struct{}, 1), spaceFreed: make(chan struct{})}
}

func (i *inbox) put(add func(*work)) {
	i.mu.Lock()
	add(&i.work)
	i.mu.Unlock()
	wait.Notify(i.wake)
}

// propose queues p. It blocks while the queue is full.
func (i *inbox) propose(ctx context.Context, p *Proposal) error {
	for {
		i.mu.Lock()
		if i.count < maxQueuedCount && (i.count == 0 || i.bytes+len(p.tx) <= maxQueuedBytes) {
			i.work.proposals = append(i.work.proposals, p)
			i.count, i.bytes = i.count+1, i.bytes+len(p.tx)
			i.mu.Unlock()
			wait.Notify(i.wake)
			return nil
		}
		room := i.spaceFreed
		i.mu.Unlock()
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-room:
		}
	}
}

// message queues m. It returns false if the queue is full.
func (i *inbox) message(m *raftpb.Message) bool {
	size := 64
	for _, e := range m.GetEntries() {
		size += len(e.GetData()) + 32
	}
	i.mu.Lock()
	defer wait.Notify(i.wake)
	defer i.mu.Unlock()
	if len(i.work.messages) >= inboxMessages || i.msgs > 0 && i.msgs+size > inboxBytes {
		return false
	}
	i.work.messages = append(i.work.messages, m)
	i.msgs += size
	return true
}

// take removes and returns all work. If full is true, the proposals stay queued.
func (i *inbox) take(full bool) work {
	i.mu.Lock()
	defer i.mu.Unlock()
	w := i.work
	i.work, i.msgs = work{}, 0
	if full {
		i.work.proposals, w.proposals = w.proposals, nil
		return w
	}
	if i.count > 0 {
		i.count, i.bytes = 0, 0
		close(i.spaceFreed)
		i.spaceFreed = make(chan struct{})
	}
	return w
}

// workQueue is an unbounded queue of work for one goroutine. Raft bounds its content, because
// it limits the uncommitted and unapplied entries.
type workQueue[T any] struct {
	wake chan struct{} // capacity 1: signals that there is work
	mu   sync.Mutex    // guards work
	work []T
}

func newWorkQueue[T any]() *workQueue[T] { return &workQueue[T]{wake: make(chan struct{}, 1)} }

func (q *workQueue[T]) put(w ...T) {
	if len(w) == 0 {
		return
	}
	q.mu.Lock()
	q.work = append(q.work, w...)
	q.mu.Unlock()
	wait.Notify(q.wake)
}

func (q *workQueue[T]) len() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.work)
}

func (q *workQueue[T]) take() []T {
	q.mu.Lock()
	defer q.mu.Unlock()
	w := q.work
	q.work = nil
	return w
}
