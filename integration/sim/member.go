package sim

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/skep-project/skep/manager/consensus"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// diskContent is the durable content of a member's disk.
type diskContent struct {
	hs    *raftpb.HardState
	snap  *raftpb.Snapshot
	ents  []*raftpb.Entry
	files map[string][]byte
	// before has the contents before each of the last writes, oldest first.
	before []diskContent
}

// save makes the content of an append durable.
func (c *diskContent) save(hs *raftpb.HardState, snap *raftpb.Snapshot, ents []*raftpb.Entry) {
	c.remember()
	if snap != nil {
		c.snap, c.ents = snap, nil
	}
	if len(ents) > 0 {
		first := ents[0].GetIndex()
		at := slices.IndexFunc(c.ents, func(e *raftpb.Entry) bool { return e.GetIndex() >= first })
		if at < 0 {
			at = len(c.ents)
		}
		c.ents = append(c.ents[:at:at], ents...)
	}
	if hs != nil {
		c.hs = hs
	}
}

// begin makes a snapshot at an index the content of an empty disk.
func (c *diskContent) begin(w *World, voters []uint64, index uint64, state []byte) {
	man := &logv1.Manifest{Format: consensus.ManifestFormat, File: "first", Cluster: w.cluster.Bytes(), History: w.history.Bytes()}
	c.files["first"] = state
	c.snap = snapshot(man, 1, index, &raftpb.ConfState{Voters: voters, AutoLeave: new(false)})
	c.hs = &raftpb.HardState{Term: new(uint64(1)), Vote: new(uint64(0)), Commit: new(index)}
}

// item is one task of the apply side.
type item struct {
	apply   *consensus.Apply
	restore *raftpb.Snapshot
}

// member is one manager. Its disk survives crashes; everything else starts again.
type member struct {
	w           *World
	id          uint64
	witness     bool
	disk        diskContent
	incarnation int
	cores       int // number of cores so far: one per start and one per failed log

	core      *consensus.Core // nil while the member is down
	logFailed bool            // down because of a failed log: the process keeps its applier and machine
	pending   *consensus.PendingProposals
	applier   *consensus.Applier
	machine   machine
	storage   *raft.MemoryStorage
	appends   []*consensus.Append // not yet durable
	applies   []item
	stall     int // step until which the disk hangs
	downTo    int // step at which the member restarts
	pausedTo  int // step until which the process is paused
	lastAt    uint64

	fullTo int // step until which the disk is full
	room   int // number of entries that still fit on the full disk
	lostLog
}

// newMember creates a member with an empty snapshot at index 1, like consensus.Bootstrap.
// Without voters it creates an empty learner.
func newMember(w *World, raftID uint64, voters []uint64, witness bool) *member {
	m := &member{w: w, id: raftID, witness: witness, disk: diskContent{hs: &raftpb.HardState{}, files: map[string][]byte{}}}
	if len(voters) > 0 {
		var file bytes.Buffer
		if err := store.New().Snapshot().Encode(&file); err != nil {
			w.fail("encode the empty state: %v", err)
		}
		m.disk.begin(w, voters, 1, file.Bytes())
	}
	m.boot()
	return m
}

func snapshot(man *logv1.Manifest, term, index uint64, conf *raftpb.ConfState) *raftpb.Snapshot {
	data, _ := proto.Marshal(man) // encoding this manifest cannot fail
	return &raftpb.Snapshot{Data: data, Metadata: &raftpb.SnapshotMetadata{Index: &index, Term: &term, ConfState: conf}}
}

func (m *member) alive() bool { return m.core != nil }

func (m *member) paused() bool { return m.w.now < m.pausedTo }

// boot starts the member from the content of its disk.
func (m *member) boot() {
	m.incarnation++
	m.applies = nil
	m.machine = machine{Store: store.New(), w: m.w}
	m.pending = &consensus.PendingProposals{}
	var mach consensus.Machine = m.machine
	if m.witness {
		mach = nil
	}
	m.applier = consensus.NewApplier(mach, m.w.ring, m.w.cluster, m.w.history, m.pending)
	m.open()
}

// open creates a core from the content of the disk. The applier may be ahead of the
// snapshot.
func (m *member) open() {
	w := m.w
	m.cores++
	m.appends, m.stall = nil, 0
	m.storage = raft.NewMemoryStorage()
	if s := m.disk.snap; s != nil {
		if err := m.storage.ApplySnapshot(s); err != nil {
			w.fail("boot %d: %v", m.id, err)
		}
		if s.GetMetadata().GetIndex() > m.applier.Index() {
			m.restore(s)
		}
	}
	hs, conf := m.disk.hs, (*raftpb.ConfState)(nil)
	if at := m.applier.Index(); at > 0 {
		conf = m.applier.Conf()
		if hs.GetCommit() < at {
			hs = &raftpb.HardState{Term: new(hs.GetTerm()), Vote: new(hs.GetVote()), Commit: new(at)}
		}
	}
	m.lastAt = m.applier.Index()
	if err := m.storage.Append(m.disk.ents); err != nil {
		w.fail("boot %d: %v", m.id, err)
	}
	_ = m.storage.SetHardState(hs) // a MemoryStorage returns no error here
	salt := rand.NewChaCha8([32]byte{byte(m.id), byte(m.cores)})
	core, err := consensus.NewCore(consensus.CoreConfig{
		RaftID: m.id, Cluster: w.cluster, History: w.history, Ring: w.ring, Storage: m.storage,
		Applied: m.applier.Index(), Conf: conf, ElectionTicks: 12, ContactTicks: 40, Witness: m.witness,
		Rand: rand.New(rand.NewPCG(w.rng.Uint64(), m.id)), Salt: salt, Incarnation: uint64(m.cores),
		Pending: m.pending, IsWitness: w.isWitness, Log: w.log,
	})
	if err != nil {
		w.fail("boot %d: %v", m.id, err)
		return
	}
	m.core = core
}

func (m *member) restore(s *raftpb.Snapshot) {
	man, err := consensus.ParseManifest(s)
	if err != nil {
		m.w.fail("restore %d: %v", m.id, err)
		return
	}
	file, ok := m.disk.files[man.GetFile()]
	if !ok {
		m.w.fail("member %d has no file %s", m.id, man.GetFile())
		return
	}
	if err := m.applier.Restore(s, bytes.NewReader(file)); err != nil {
		m.w.fail("restore %d: %v", m.id, err)
	}
	m.checkGroup()
}

// crash stops the member for back steps.
func (m *member) crash(back int) {
	m.interruptAppends()
	m.core, m.downTo, m.pausedTo = nil, m.w.now+back, 0
}

// readOnlyDisk returns the probability that the disk becomes read-only in this step.
func (m *member) readOnlyDisk() float64 {
	if m.core.Status().Leading {
		return 4 * m.w.opt.ReadOnlyDisk
	}
	return m.w.opt.ReadOnlyDisk
}

// failLog makes the log fail for back steps, as on a disk that is read-only or full. The
// member transfers leadership if it can, and leaves the quorum.
func (m *member) failLog(back int) {
	if m.core.Transfer("its log cannot be written") {
		for _, msg := range m.core.Flush(m.w.clock).Send {
			m.post(msg)
		}
	}
	m.core.Abandon(consensus.ErrLogFailed)
	m.interruptAppends()
	m.core, m.downTo, m.logFailed = nil, m.w.now+back, true
}

// restart restarts a crashed member. After a failed log it first applies all committed
// entries that are queued, and then creates a new core.
func (m *member) restart() {
	if !m.logFailed {
		m.boot()
		return
	}
	m.logFailed = false
	for _, it := range m.applies {
		m.applyOne(it)
	}
	m.applies = nil
	m.open()
}

// interruptAppends interrupts the pending appends. A random number of them has reached the disk,
// and of the next one a random number of entries.
func (m *member) interruptAppends() {
	n := m.w.rng.IntN(len(m.appends) + 1)
	for _, a := range m.appends[:n] {
		m.disk.save(a.HardState, a.Snapshot, a.Entries)
	}
	if n < len(m.appends) {
		if a := m.appends[n]; a.Snapshot == nil && len(a.Entries) > 0 {
			m.disk.save(nil, nil, a.Entries[:m.w.rng.IntN(len(a.Entries)+1)])
		}
	}
}

// receive handles a message from the network.
func (m *member) receive(p packet) {
	if p.msg.GetType() == raftpb.MsgSnap {
		man, err := consensus.ParseManifest(p.msg.GetSnapshot())
		if err != nil {
			m.w.fail("receive: %v", err)
			return
		}
		m.disk.files[man.GetFile()] = p.file
	}
	m.core.Step(p.msg)
}

// work flushes the core and does part of the resulting work.
func (m *member) work() {
	if !m.alive() || m.paused() {
		return
	}
	out := m.core.Flush(m.w.clock)
	m.appends = append(m.appends, out.Append...)
	for _, a := range out.Apply {
		m.applies = append(m.applies, item{apply: a})
	}
	for _, msg := range out.Send {
		m.post(msg)
	}
	if m.w.now >= m.stall {
		m.write()
	}
	if !m.alive() { // its log failed
		return
	}
	m.applySome()
	if out.Snapshot {
		m.takeSnapshot()
	}
}

func (m *member) post(msg *raftpb.Message) {
	if msg.GetType() != raftpb.MsgSnap {
		m.w.send(msg, nil)
		return
	}
	man, err := consensus.ParseManifest(msg.GetSnapshot())
	if err != nil {
		m.w.fail("send: %v", err)
		return
	}
	m.w.send(msg, m.disk.files[man.GetFile()])
}

// write makes some pending appends durable.
func (m *member) write() {
	n := len(m.appends)
	if m.w.faulty() && n > 0 {
		n = m.w.rng.IntN(n + 1)
	}
	for i, a := range m.appends[:n] {
		if !m.fits(a) {
			m.appends = m.appends[i:]
			m.w.Faults[DiskFull]++
			m.failLog(m.fullTo - m.w.now)
			return
		}
		m.disk.save(a.HardState, a.Snapshot, a.Entries)
		if err := a.Store(m.storage); err != nil {
			m.w.fail("member %d: %v", m.id, err)
			return
		}
		if a.Snapshot != nil {
			m.applies = append(m.applies, item{restore: a.Snapshot})
		}
		for _, r := range a.Replies {
			m.w.send(r, nil)
		}
		m.core.Appended(a)
	}
	m.appends = m.appends[n:]
	m.writeMark()
}

// applySome applies some committed entries.
func (m *member) applySome() {
	n := len(m.applies)
	if m.w.faulty() && n > 0 {
		n = m.w.rng.IntN(n + 1)
	}
	for _, it := range m.applies[:n] {
		changes := m.applyOne(it)
		if m.w.err != nil {
			return
		}
		if it.apply != nil {
			m.core.Applied(it.apply, changes)
		}
	}
	m.applies = m.applies[n:]
	if m.applier.Index() >= m.lastAt+m.w.opt.SnapshotEvery {
		m.takeSnapshot()
	}
}

// applyOne passes one item to the applier and returns the accepted membership changes.
func (m *member) applyOne(it item) (changes []consensus.Accepted) {
	if it.restore != nil {
		m.restore(it.restore)
		m.lastAt = m.applier.Index()
		return nil
	}
	for _, e := range it.apply.Entries {
		accepted, err := m.applier.Apply(e)
		if err != nil {
			m.w.fail("member %d: %v", m.id, err)
			return nil
		}
		if accepted != nil {
			changes = append(changes, *accepted)
		}
		m.checkGroup()
	}
	return changes
}

// takeSnapshot writes a snapshot of the current state and compacts the log.
func (m *member) takeSnapshot() {
	at := m.applier.Index()
	if m.diskFull() || at <= m.disk.snap.GetMetadata().GetIndex() || slices.ContainsFunc(m.appends, func(a *consensus.Append) bool { return a.Snapshot != nil }) {
		return
	}
	if m.witness {
		m.copySnapshot()
		return
	}
	man := m.applier.Manifest(m.w.cluster, m.w.history)
	man.File = fmt.Sprintf("at-%d", at)
	var file bytes.Buffer
	if err := m.machine.Encode()(&file); err != nil {
		m.w.fail("encode: %v", err)
	}
	m.disk.files[man.GetFile()] = file.Bytes()
	data, _ := proto.Marshal(man)
	if m.saveSnapshot(at, m.applier.Conf(), data) {
		m.w.Snapshots++
	}
}

// saveSnapshot makes a snapshot of the log's own entries durable, and compacts the log.
func (m *member) saveSnapshot(at uint64, conf *raftpb.ConfState, data []byte) bool {
	snap, err := m.storage.CreateSnapshot(at, conf, data)
	if err != nil {
		return false // there is a newer one
	}
	m.disk.snap = snap
	m.disk.ents = slices.DeleteFunc(slices.Clone(m.disk.ents), func(e *raftpb.Entry) bool { return e.GetIndex() <= at })
	if at > 10 {
		_ = m.storage.Compact(at - 10) // an error means that the log is already compacted
	}
	m.lastAt = at
	return true
}
