package events

import (
	"slices"
	"sort"
	"sync"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// These limits apply to a Buffer. If one is exceeded, the Buffer drops the events
// of its oldest indexes, always all events of an index.
const (
	maxEvents = 50_000
	maxBytes  = 16 << 20
)

// An Entry is an event with its position in the log and the data for filters.
type Entry struct {
	// Index is the log index of the change. At is its log time in Unix nanoseconds.
	Index uint64
	At    int64
	Event *controlv1.Event
	// Labels are the labels of the event's object. They belong to the state and must not
	// be changed.
	Labels map[string]string
	// Node and Service identify the node and the service of the event; zero if it has
	// none.
	Node, Service id.ID
}

// A bufferedEvent is one buffered event. For a task it holds only a taskEvent, from which toEntry
// builds the entry on demand: tasks cause many events, and few callers read them.
type bufferedEvent struct {
	index uint64
	at    int64
	entry *Entry // nil for the event of a task
	task  taskEvent
}

// toEntry returns the entry of b.
func (b *bufferedEvent) toEntry() Entry {
	e := Entry{}
	if b.entry != nil {
		e = *b.entry
	} else {
		e = b.task.toEntry()
	}
	e.Index, e.At = b.index, b.at
	return e
}

// size returns the approximate memory use of b in bytes.
func (b *bufferedEvent) size() int {
	if b.entry == nil {
		return b.task.size()
	}
	return b.entry.size()
}

// A Buffer is a buffer of the recent events. It observes a store from before the first
// change, so it also contains the entries that a manager replays when it starts. The zero
// value is ready to use.
type Buffer struct {
	mu       sync.Mutex // guards the fields below; never held during I/O
	buffered []bufferedEvent
	bytes    int
	// floor is the highest index whose events may be missing, and at is its log time.
	floor uint64
	at    int64
	// changed is closed when the buffer changes; nil while no reader waits.
	changed chan struct{}
}

// Published implements store.Observer. It adds the events of one index.
func (b *Buffer) Published(before, after *store.Snapshot, changes []store.Change) {
	if memos := derive(before, after, changes); len(memos) > 0 {
		b.append(memos)
	}
}

// Restored implements store.Observer. It drops all events, because the changes between
// the old state and the restored one are unknown.
func (b *Buffer) Restored(now *store.Snapshot) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.buffered, b.bytes = nil, 0
	b.floor, b.at = now.Index(), now.LogTime().UnixNano()
	b.wake()
}

// append adds the events of one index and drops the oldest ones if necessary.
func (b *Buffer) append(memos []bufferedEvent) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.buffered = append(b.buffered, memos...)
	for i := range memos {
		b.bytes += memos[i].size()
	}
	n := 0
	for n < len(b.buffered) && (len(b.buffered)-n > maxEvents || b.bytes > maxBytes || b.buffered[n].index == b.floor) {
		b.floor, b.at = b.buffered[n].index, b.buffered[n].at
		b.bytes -= b.buffered[n].size()
		b.buffered[n] = bufferedEvent{}
		n++
	}
	b.buffered = b.buffered[n:] // the next growth of the slice frees the dropped part
	b.wake()
}

// wake notifies the waiting readers. The caller must hold the lock.
func (b *Buffer) wake() {
	if b.changed != nil {
		close(b.changed)
		b.changed = nil
	}
}

// size returns the approximate memory use of e in bytes.
func (e *Entry) size() int {
	v := e.Event
	n := 300 + len(v.GetName()) + len(v.GetReason()) + len(v.GetBy())
	for k, a := range v.GetAttributes() {
		n += 64 + len(k) + len(a)
	}
	return n
}

// A Page is a part of the events after an index.
type Page struct {
	// Entries are in log order and contain all events of each index.
	Entries []Entry
	// Floor is 0 if no event is missing. Otherwise events after the requested index were
	// dropped, Entries is empty, and the reader must continue from Floor.
	Floor uint64
	// Changed is closed when new events arrive.
	Changed <-chan struct{}
}

// After returns the next page of events after index.
func (b *Buffer) After(index uint64) Page {
	p, memos := b.page(index)
	for i := range memos { // without the lock, so that apply does not wait for it
		p.Entries = append(p.Entries, memos[i].toEntry())
	}
	return p
}

// page returns the page after index without its entries, and the buffered events for the entries.
func (b *Buffer) page(index uint64) (Page, []bufferedEvent) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.changed == nil {
		b.changed = make(chan struct{})
	}
	p := Page{Changed: b.changed}
	if index < b.floor {
		p.Floor = b.floor
		return p, nil
	}
	from := b.find(func(e *bufferedEvent) bool { return e.index > index })
	to := min(from+pageEvents, len(b.buffered))
	for to < len(b.buffered) && b.buffered[to].index == b.buffered[to-1].index {
		to++
	}
	return p, slices.Clone(b.buffered[from:to])
}

// pageEvents is the approximate number of events in a page.
const pageEvents = 1000

// Since returns the index after which the events since at begin; at is Unix nanoseconds
// of log time. If there are no such events, it returns head. whole is false if some of
// them may be missing.
func (b *Buffer) Since(at int64, head uint64) (after uint64, whole bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	after = max(head, b.floor)
	if i := b.find(func(e *bufferedEvent) bool { return e.at >= at }); i < len(b.buffered) {
		after = b.buffered[i].index - 1
	}
	return after, b.floor == 0 || b.at < at
}

// Last returns the action of the newest event of the node that has one of the actions, or
// "" if the buffer has none.
func (b *Buffer) Last(node id.ID, actions ...string) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	for i := range slices.Backward(b.buffered) {
		if e := b.buffered[i].entry; e != nil && e.Node == node && e.Event.GetType() == TypeNode && slices.Contains(actions, e.Event.GetAction()) {
			return e.Event.GetAction()
		}
	}
	return ""
}

// find returns the index of the first buffered event for which ok is true. ok must also be true for
// all later ones.
func (b *Buffer) find(ok func(*bufferedEvent) bool) int {
	return sort.Search(len(b.buffered), func(i int) bool { return ok(&b.buffered[i]) })
}
