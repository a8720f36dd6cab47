package worker

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	bolt "go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/durable"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/meter"
	"github.com/skep-project/skep/internal/sealed"
	journalv1 "github.com/skep-project/skep/proto/skep/journal/v1"
)

// journalFormat is the version of the journal that this program reads and writes.
const journalFormat = 1

// lockTimeout limits how long Open waits for another process to unlock the file.
const lockTimeout = 3 * time.Second

// The journal's tables. Every row has one writer, so that concurrent writes never
// overwrite each other: Apply writes an assignment, the task's runner writes its state.
var (
	tableFacts     = []byte("facts")     // "head", "session", "managers", "hold", "networks"
	tableTemplates = []byte("templates") // service id, revision → dispatchv1.Template
	tableTasks     = []byte("tasks")     // task id → journalv1.Task, its assignment only
	tableStates    = []byte("states")    // task id → journalv1.Task, its status only
)

var (
	factHead     = []byte("head")     // journalv1.Head: format, cluster, node, history, index
	factSession  = []byte("session")  // journalv1.Head: session
	factManagers = []byte("managers") // journalv1.Head: managers
	factHold     = []byte("hold")     // Unix nanoseconds until which no container is removed, 8 bytes
	factNetworks = []byte("networks") // journalv1.Networks
)

// A Journal stores what the agent needs after a restart. It is a bbolt file. Every value
// is sealed under the node's KEK and bound to its table, row, cluster and node.
//
// Writes are queued and committed together: a caller that needs a durable write commits
// the whole queue. If a commit fails, the next one includes its writes, so a full disk
// delays writes but loses none.
type Journal struct {
	// BeforeWrite lets tests delay or fail each commit. It is set before the first one and may be nil.
	BeforeWrite func() error

	dir           *os.Root
	db            *bolt.DB      // guarded by commitLock
	kek           sealed.Secret // guarded by commitLock
	cluster, node id.ID
	syncDir       func(*os.Root) error // durable.SyncDir; tests replace it

	mu      sync.Mutex // guards the fields below; held for memory only
	open    *batch     // the writes of the next commit
	writing *batch     // of the last commit that has begun
	late    *batch     // the last one for which a caller has stopped waiting
	failure error      // of the last commit that had writes
	// onFailureChange is called with the new value when failure changes. It must not commit. It
	// is set before the first commit and may be nil.
	onFailureChange func(err error)

	// commitLock is held during a commit. Callers that wait for it often find that the previous
	// commit included their writes.
	commitLock chan struct{}

	committing sync.WaitGroup // see commitSoon

	commitTimes meter.DurationHistogram // of commits that had writes
}

// batch holds the writes of one commit.
type batch struct {
	writes []write
	ended  chan struct{} // closed when its commit has ended, with err
	err    error
	begin  sync.Once // of the goroutine that commits it, see commitSoon
}

func newBatch() *batch { return &batch{ended: make(chan struct{})} }

// pending reports whether the commit of b has not ended. It is false for nil.
func (b *batch) pending() bool {
	if b == nil {
		return false
	}
	select {
	case <-b.ended:
		return false
	default:
		return true
	}
}

// write is one row; a nil value deletes it.
type write struct{ table, key, value []byte }

// JournalName is the name of the journal's file in the agent's directory.
const JournalName = "journal.db"

// OpenJournal opens or creates the journal in dir. It returns an error for a journal of
// another node or cluster, of an unknown format, or sealed under another key.
func OpenJournal(dir *os.Root, kek sealed.Secret, cluster, node id.ID) (*Journal, error) {
	own, err := dir.OpenRoot(".") // the caller may close dir
	if err != nil {
		return nil, fmt.Errorf("open journal %s in %s: %w", JournalName, dir.Name(), err)
	}
	db, err := bolt.Open(JournalName, 0o600, &bolt.Options{Timeout: lockTimeout, OpenFile: own.OpenFile})
	if err != nil {
		if errors.Is(err, bolterrors.ErrTimeout) {
			err = errors.New("another process has locked it; is a daemon running with this state directory?")
		}
		return nil, fmt.Errorf("open journal %s in %s: %w", JournalName, dir.Name(), errors.Join(err, own.Close()))
	}
	j := &Journal{dir: own, db: db, kek: kek, cluster: cluster, node: node, syncDir: durable.SyncDir, open: newBatch(), commitLock: make(chan struct{}, 1)}
	if err := j.initialize(); err != nil {
		return nil, fmt.Errorf("open journal %s in %s: %w", JournalName, dir.Name(), errors.Join(err, db.Close(), own.Close()))
	}
	return j, nil
}

// initialize creates the tables and the head of a new journal. It checks those of an
// existing one without a write, because the disk may be full.
func (j *Journal) initialize() error {
	old := false
	err := j.db.View(func(tx *bolt.Tx) error {
		facts := tx.Bucket(tableFacts)
		if old = facts != nil && facts.Get(factHead) != nil; !old {
			return nil
		}
		return j.checkHead(facts)
	})
	if err != nil || old {
		return err
	}
	return j.db.Update(func(tx *bolt.Tx) error {
		for _, table := range [][]byte{tableFacts, tableTemplates, tableTasks, tableStates} {
			if _, err := tx.CreateBucketIfNotExists(table); err != nil {
				return err
			}
		}
		head, err := row(tableFacts, factHead, j.head(id.ID{}, 0))
		if err != nil {
			return err
		}
		return j.putAll(tx, []write{head})
	})
}

// checkHead checks that the journal belongs to this node and has a known format.
func (j *Journal) checkHead(facts *bolt.Bucket) error {
	var h journalv1.Head
	if err := j.read(tableFacts, factHead, facts.Get(factHead), &h); err != nil {
		return err
	}
	if h.GetFormat() != journalFormat {
		return fmt.Errorf("format %d, this version supports %d; run the version that wrote it: %w",
			h.GetFormat(), journalFormat, errdefs.ErrNotImplemented)
	}
	return nil
}

// Close commits what is queued and closes the file.
func (j *Journal) Close() error {
	j.committing.Wait()
	return errors.Join(j.Flush(), j.db.Close(), j.dir.Close())
}

// Flush makes everything queued so far durable.
func (j *Journal) Flush() error { return j.commit(nil) }

// head returns the row that describes the journal itself.
func (j *Journal) head(history id.ID, index uint64) *journalv1.Head {
	return &journalv1.Head{
		Format: journalFormat, Cluster: j.cluster.Bytes(), Node: j.node.Bytes(),
		History: history.Bytes(), Index: index,
	}
}

// queue adds writes to the next commit and returns its batch. Writes of the same row are
// committed in the order in which they were queued.
func (j *Journal) queue(writes ...write) *batch {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.open.writes = append(j.open.writes, writes...)
	return j.open
}

// commit makes b durable, or the whole queue if b is nil. It includes all writes queued
// until it holds commitLock. If it fails, the next commit writes b.
func (j *Journal) commit(b *batch) error {
	if b == nil {
		b = j.queue()
	}
	j.commitLock <- struct{}{}
	defer func() { <-j.commitLock }()
	if !b.pending() {
		return b.err
	}
	j.mu.Lock()
	j.open, j.writing = newBatch(), b
	j.mu.Unlock()
	defer close(b.ended)
	if len(b.writes) > 0 {
		begin := time.Now()
		b.err = j.store(b.writes)
		j.commitTimes.Since(begin)
		if b.err != nil {
			b.err = fmt.Errorf("write the agent's journal: %w", b.err)
		}
		j.recordResult(b)
		b.writes = nil // tasks keep the batch
	}
	return b.err
}

// store writes rows in one transaction. The caller holds commitLock.
func (j *Journal) store(writes []write) error {
	if j.BeforeWrite != nil {
		if err := j.BeforeWrite(); err != nil {
			return err
		}
	}
	return j.db.Update(func(tx *bolt.Tx) error { return j.putAll(tx, writes) })
}

// recordResult records the result of b's commit and queues its writes again if it failed. The
// caller holds commitLock.
func (j *Journal) recordResult(b *batch) {
	j.mu.Lock()
	if b.err != nil {
		j.open.writes = lastWrites(append(b.writes, j.open.writes...))
	}
	changed := fmt.Sprint(j.failure) != fmt.Sprint(b.err)
	j.failure = b.err
	j.mu.Unlock()
	if changed && j.onFailureChange != nil {
		j.onFailureChange(b.err)
	}
}

// lastWrites returns the last write of each row, in order.
func lastWrites(writes []write) []write {
	last := make(map[string]int, len(writes))
	for i, w := range writes {
		last[string(w.table)+"/"+string(w.key)] = i
	}
	kept := make([]write, 0, len(last))
	for i, w := range writes {
		if last[string(w.table)+"/"+string(w.key)] == i {
			kept = append(kept, w)
		}
	}
	return kept
}

// Failure returns why the journal cannot be written; nil if all committed writes are
// durable.
func (j *Journal) Failure() error {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.failure
}

// putAll writes rows. They share a derived key, whose derivation costs several times as much as the encryption of a row.
func (j *Journal) putAll(tx *bolt.Tx, writes []write) error {
	wrapper, err := sealed.NewWrapper(j.kek)
	if err != nil {
		return err
	}
	for _, w := range writes {
		if b := tx.Bucket(w.table); w.value == nil {
			err = b.Delete(w.key)
		} else {
			err = b.Put(w.key, wrapper.Wrap(w.value, j.rowAAD(w.table, w.key)))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// rowAAD returns the data that a row's encryption is bound to.
func (j *Journal) rowAAD(table, key []byte) []byte {
	var aad []byte
	for _, part := range [][]byte{[]byte("journal"), j.cluster[:], j.node[:], table, key} {
		aad = binary.BigEndian.AppendUint32(aad, uint32(len(part)))
		aad = append(aad, part...)
	}
	return aad
}

// row returns the write that stores a message.
func row(table, key []byte, m proto.Message) (write, error) {
	value, err := proto.Marshal(m)
	if err != nil {
		return write{}, fmt.Errorf("encode a row of %s: %w", table, err)
	}
	if value == nil {
		value = []byte{}
	}
	return write{table: table, key: key, value: value}, nil
}

// deleteRow returns the write that deletes a row.
func deleteRow(table, key []byte) write { return write{table: table, key: key} }

// read opens a row into m.
func (j *Journal) read(table, key, blob []byte, m proto.Message) error {
	value, err := j.unseal(table, key, blob)
	if err != nil {
		return err
	}
	if err := proto.Unmarshal(value, m); err != nil {
		return fmt.Errorf("row %x of %s: %w", key, table, err)
	}
	return nil
}

func (j *Journal) unseal(table, key, blob []byte) ([]byte, error) {
	value, err := sealed.Unwrap(j.kek, blob, j.rowAAD(table, key))
	if errors.Is(err, sealed.ErrWrongKey) {
		return nil, fmt.Errorf("row %x of %s belongs to another node or cluster, or to another key: %w", key, table, err)
	}
	if err != nil {
		return nil, fmt.Errorf("row %x of %s: %w", key, table, err)
	}
	return value, nil
}
