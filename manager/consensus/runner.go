package consensus

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	mrand "math/rand/v2"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/manager/consensus/disk"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"golang.org/x/sync/errgroup"
)

// logFile is the part of disk.Log that a Runner uses.
type logFile interface {
	Save(*raftpb.HardState, []*raftpb.Entry) error
	SaveSnapshot(*raftpb.Snapshot) error
	Install(*raftpb.Snapshot) error
	WriteState(name string, write func(io.Writer) error) (disk.Summary, error)
	ReceiveState(*logv1.Manifest, io.Reader) error
	CopyState(*logv1.Manifest, io.Reader) error
	OpenState(*logv1.Manifest) (io.ReadSeekCloser, error)
	Release(old int) error
	Rewrite(*raftpb.Snapshot) error
	Failure() error
	SetMark(*logv1.HighWaterMark) error
	Free() (uint64, error)
	Close() error
}

type logState = disk.State

func openDisk(dir string, log *slog.Logger) (logFile, logState, error) {
	l, st, err := disk.Open(dir, log)
	if err != nil {
		return nil, logState{}, err
	}
	return l, st, nil
}

// A Runner runs one member. Separate goroutines step the core, write the log and apply
// entries, so that none of them waits for the I/O of another.
type Runner struct {
	cfg         Config
	log         *slog.Logger
	pending     *PendingProposals
	applier     *Applier // owned by the apply goroutine; before Run by Open
	inbox       *inbox
	appends     *workQueue[appendWork]
	applies     *workQueue[applyWork]
	applied     indexWaiter
	coreApplied indexWaiter // follows applied, when the core has got the report
	statusWatch *statusWatch

	disk          atomic.Pointer[openLog]
	core          *Core // owned by the step goroutine; before Run by Open
	started       atomic.Bool
	diskFull      atomic.Bool           // free disk space is too low
	logErr        atomic.Pointer[error] // why the log cannot be written; nil if it can
	stop          chan struct{}         // closed when Run ends
	snaps         chan snapshotWork     // capacity 1: one snapshot at a time
	sinceSnapshot snapshotProgress      // owned by the apply goroutine
	// replacing is the replacement that waits until its index is applied, or nil. The
	// apply goroutine owns it.
	replacing *replacement
	epoch     uint64          // owned by the step goroutine
	published publishedStatus // owned by the step goroutine; before Run by Open

	durable durableState
	stats   stats
	// logBytes is the size of the entries that a witness has applied since its last snapshot.
	logBytes atomic.Uint64
}

// openLog is an open log. After a failure a new one replaces it.
type openLog struct {
	logFile
	storage *raft.MemoryStorage
	epoch   uint64 // incremented at each reopening; work of an earlier epoch is dropped
	// storing keeps the end of storage in place. A new leader can shorten the log, and storage panics at a read beyond its end.
	storing sync.Mutex
}

// store adds a durable append to the storage.
func (l *openLog) store(a *Append) error {
	l.storing.Lock()
	defer l.storing.Unlock()
	return a.Store(l.storage)
}

// entriesAfter returns all entries after an index.
func (l *openLog) entriesAfter(index uint64) ([]*raftpb.Entry, error) {
	l.storing.Lock()
	defer l.storing.Unlock()
	last, err := l.storage.LastIndex()
	if err != nil || last <= index {
		return nil, err
	}
	return l.storage.Entries(index+1, last+1, math.MaxUint64)
}

// Open reads the member's directory and restores the Machine. The member takes part in
// the group only after Run is called.
func Open(cfg Config) (*Runner, error) {
	cfg, err := cfg.filled()
	if err != nil {
		return nil, err
	}
	r := &Runner{
		cfg: cfg, log: cfg.Log, pending: &PendingProposals{}, inbox: newInbox(), appends: newWorkQueue[appendWork](),
		applies: newWorkQueue[applyWork](), statusWatch: newStatusWatch(), stop: make(chan struct{}), snaps: make(chan snapshotWork, 1),
	}
	file, st, err := cfg.openLog(filepath.Join(cfg.Dir, dirName), cfg.Log)
	if err != nil {
		return nil, err
	}
	if err := r.start(file, st); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return r, nil
}

// start creates the Applier and the core from the content of a directory.
func (r *Runner) start(file logFile, st logState) error {
	if err := r.checkMetadata(st.Meta); err != nil {
		return err
	}
	r.applier = NewApplier(r.cfg.Machine, r.cfg.Ring, r.cfg.Cluster, r.cfg.History, r.pending)
	storage := raft.NewMemoryStorage()
	if st.Snapshot != nil {
		if err := storage.ApplySnapshot(st.Snapshot); err != nil {
			return fmt.Errorf("start consensus: %w", err)
		}
		if err := r.restoreFrom(file, st.Snapshot); err != nil {
			return err
		}
	}
	r.sinceSnapshot.last = r.applier.Index()
	core, err := r.startCore(&openLog{logFile: file, storage: storage}, st)
	if err != nil {
		return err
	}
	r.core = core
	r.publishStatus(core)
	return nil
}

// startCore creates a core for an open log.
func (r *Runner) startCore(l *openLog, st logState) (*Core, error) {
	hs := st.HardState
	if c := r.applier.Index(); hs.GetCommit() < c {
		hs = &raftpb.HardState{Term: new(hs.GetTerm()), Vote: new(hs.GetVote()), Commit: new(c)}
	}
	if err := errors.Join(l.storage.Append(st.Entries), l.storage.SetHardState(hs)); err != nil {
		return nil, fmt.Errorf("start consensus: %w", err)
	}
	if last, _ := l.storage.LastIndex(); last < r.applier.Index() {
		return nil, fmt.Errorf("start consensus: the log ends at %d, but entry %d was applied: %w", last, r.applier.Index(), ErrRolledBack)
	}
	var conf *raftpb.ConfState
	if r.applier.Index() > 0 {
		conf = r.applier.Conf()
	}
	core, err := NewCore(CoreConfig{
		RaftID: r.cfg.RaftID, Cluster: r.cfg.Cluster, History: r.cfg.History, Ring: r.cfg.Ring,
		Storage: l.storage, Applied: r.applier.Index(), Conf: conf,
		ElectionTicks: r.cfg.ElectionTicks, ContactTicks: int(contactTimeout / r.cfg.Tick),
		Rand: mrand.New(mrand.NewPCG(random(), random())), Salt: rand.Reader, Incarnation: random(),
		Pending: r.pending, Witness: r.isWitness(), IsWitness: r.cfg.IsWitness, Log: r.log,
	})
	if err != nil {
		return nil, err
	}
	r.disk.Store(l)
	last, _ := l.storage.LastIndex() // a MemoryStorage returns no error here
	r.durable.term.Store(hs.GetTerm())
	r.durable.committed.Store(hs.GetCommit())
	r.durable.last.Store(last)
	r.applied.raise(r.applier.Index())
	return core, nil
}

// contactTimeout is the time for which a message counts as contact with its sender.
const contactTimeout = 2 * time.Second

func random() uint64 {
	var b [8]byte
	_, _ = rand.Read(b[:]) // never fails: the runtime ends the process if it has no randomness
	return binary.BigEndian.Uint64(b[:])
}

// checkMetadata takes the member's identity from the directory. It returns an error if the
// configuration names another one.
func (r *Runner) checkMetadata(meta *logv1.WALMetadata) error {
	cluster, err1 := id.FromBytes(meta.GetCluster())
	history, err2 := id.FromBytes(meta.GetHistory())
	node, err3 := id.FromBytes(meta.GetNode())
	if err := errors.Join(err1, err2, err3); err != nil {
		return fmt.Errorf("log %s: decode metadata: %w", r.cfg.Dir, err)
	}
	c := &r.cfg
	err := errors.Join(
		checkf(c.RaftID == 0 || c.RaftID == meta.GetRaftId(), "log %s belongs to member %016x, not %016x", c.Dir, meta.GetRaftId(), c.RaftID),
		checkf(c.Cluster.IsZero() || c.Cluster == cluster, "log %s belongs to cluster %s, not %s", c.Dir, cluster, c.Cluster),
		checkf(c.History.IsZero() || c.History == history, "log %s belongs to history %s, not %s", c.Dir, history, c.History),
		checkf(c.Node.IsZero() || c.Node == node, "log %s belongs to node %s, not %s", c.Dir, node, c.Node))
	c.RaftID, c.Cluster, c.History, c.Node = meta.GetRaftId(), cluster, history, node
	return err
}

func (c Config) place() sealed.FileContext {
	return sealed.FileContext{Cluster: c.Cluster, History: c.History, Purpose: "snapshot"}
}

// Identity returns this member's ids, as stored in its directory.
func (r *Runner) Identity() (raftID uint64, cluster, history, node id.ID) {
	return r.cfg.RaftID, r.cfg.Cluster, r.cfg.History, r.cfg.Node
}

// Run runs the member until ctx ends. Then it transfers leadership and stops. An error
// means that the log or the Machine has failed and this member cannot continue. All
// goroutines that Run started have ended when it returns.
func (r *Runner) Run(ctx context.Context) error {
	if r.started.Swap(true) {
		return errors.New("consensus: a Runner runs once")
	}
	defer close(r.stop)
	inner, end := context.WithCancel(context.WithoutCancel(ctx))
	defer end()
	g, run := errgroup.WithContext(inner)
	g.Go(func() error { return r.step(run) })
	g.Go(func() error { return r.append(run) })
	g.Go(func() error { return r.apply(run) })
	g.Go(func() error {
		if r.isWitness() {
			return r.copySnapshots(run)
		}
		return r.snapshot(run)
	})
	g.Go(func() error { return r.watchDisk(run) })
	g.Go(func() error { return r.runLeadership(ctx, run) })
	g.Go(func() error { return r.cfg.Transport.Run(run, r) })
	g.Go(func() error {
		select {
		case <-run.Done():
		case <-ctx.Done():
			r.leave(run)
		}
		end()
		return nil
	})
	err := g.Wait()
	r.abandon()
	last, _ := r.statusWatch.get()
	r.statusWatch.set(last.stopped(last.Failed))
	for _, undone := range r.applies.take() {
		err = errors.Join(err, undone.close())
	}
	return errors.Join(err, r.disk.Load().Close())
}

// leaveTimeout limits the leadership transfer at shutdown.
const leaveTimeout = 3 * time.Second

// leave transfers leadership if there is another voter.
func (r *Runner) leave(ctx context.Context) {
	st, _ := r.statusWatch.get()
	if !st.Leading || len(st.Voters) < 2 {
		return
	}
	ctx, stop := context.WithTimeout(ctx, leaveTimeout)
	defer stop()
	if err := r.TransferLeadership(ctx, reasonStopping); err != nil {
		r.log.LogAttrs(ctx, slog.LevelInfo, "leadership transfer failed, the other managers elect a leader", slog.Any("err", err))
	}
}

// abandon completes all proposals and reads that still wait, because the member stops.
func (r *Runner) abandon() {
	for _, p := range r.inbox.take(false).proposals {
		p.complete(Result{Err: fmt.Errorf("this manager stops: %w", ErrRefused)})
	}
	r.core.Abandon(fmt.Errorf("this manager stops: %w", errdefs.ErrUnavailable))
}
