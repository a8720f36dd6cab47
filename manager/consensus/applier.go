package consensus

import (
	"fmt"
	"io"

	"github.com/containerd/errdefs"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// ManifestFormat is the only snapshot manifest format that this version supports.
const ManifestFormat = 1

// An Applier passes committed entries to the Machine. It decrypts them, checks that each
// one follows the previous one (see "Entry sequence" in ordering-rules.md), tracks the
// membership and completes this member's proposals. Only one goroutine may use it.
type Applier struct {
	machine  Machine
	opener   *sealed.Opener
	pending  *PendingProposals
	witness  bool
	index    uint64 // index of the last applied entry
	term     uint64 // its term
	lastTerm uint64 // header of the last encrypted entry
	lastSeq  uint64
	conf     *raftpb.ConfState
}

// Accepted is a membership change that the Machine accepted, with the resulting
// membership.
type Accepted struct {
	change *raftpb.ConfChange
	conf   *raftpb.ConfState
	index  uint64
}

// NewApplier returns an Applier at index 0. If machine is nil, the Applier is a witness: it
// follows the log without decrypting it.
func NewApplier(machine Machine, ring *sealed.Keyring, cluster, history id.ID, pending *PendingProposals) *Applier {
	return &Applier{
		machine: machine, opener: sealed.NewOpener(ring, cluster, history), pending: pending,
		witness: machine == nil, conf: &raftpb.ConfState{},
	}
}

// Index returns the index of the last applied entry.
func (a *Applier) Index() uint64 { return a.index }

// Term returns the term of the last applied entry.
func (a *Applier) Term() uint64 { return a.term }

// Conf returns the membership after the last applied entry.
func (a *Applier) Conf() *raftpb.ConfState { return a.conf }

// Apply applies one committed entry. After sealed.ErrUnknownKey the caller may retry the
// same entry; after any other error this member must stop. accepted is nil if the entry
// did not change the membership.
func (a *Applier) Apply(e *raftpb.Entry) (accepted *Accepted, err error) {
	if e.GetIndex() <= a.index {
		return nil, nil // already applied, before the failed log was reopened
	}
	if e.GetIndex() != a.index+1 {
		return nil, fmt.Errorf("apply entry %d after %d: %w", e.GetIndex(), a.index, ErrSpliced)
	}
	switch e.GetType() {
	case raftpb.EntryNormal:
		err = a.applyNormal(e)
	case raftpb.EntryConfChange:
		accepted, err = a.applyConfChange(e)
	default:
		err = fmt.Errorf("entry type %v is not known to this version; run the version that wrote it: %w", e.GetType(), errdefs.ErrNotImplemented)
	}
	if err != nil {
		return nil, fmt.Errorf("apply entry %d: %w", e.GetIndex(), err)
	}
	a.index, a.term = e.GetIndex(), e.GetTerm()
	return accepted, nil
}

func (a *Applier) applyNormal(e *raftpb.Entry) error {
	if len(e.GetData()) == 0 {
		a.pending.termStarted(e.GetTerm())
		if !a.witness {
			a.machine.Apply(e.GetIndex(), 0, nil)
		}
		return nil
	}
	if a.witness {
		return nil
	}
	entry, err := a.decrypt(e, e.GetData(), 1)
	if err != nil {
		return err
	}
	errs, err := a.run(e.GetIndex(), entry)
	if err != nil {
		return err
	}
	a.lastTerm, a.lastSeq = entry.GetTerm(), entry.GetSequence()
	a.pending.applied(entry.GetTerm(), entry.GetSequence(), nil, e.GetIndex(), errs)
	return nil
}

func (a *Applier) applyConfChange(e *raftpb.Entry) (*Accepted, error) {
	cc := &raftpb.ConfChange{}
	if err := proto.Unmarshal(e.GetData(), cc); err != nil {
		return nil, fmt.Errorf("decode membership change: %w: %w", err, ErrSpliced)
	}
	next := &Accepted{change: cc, conf: applyConfChange(a.conf, cc), index: e.GetIndex()}
	if a.witness {
		// A witness cannot see whether the Machine accepts the change. So while a
		// group has one, the transaction of a membership change must not be able to
		// conflict.
		a.conf = next.conf
		return next, nil
	}
	entry, err := a.decrypt(e, cc.GetContext(), 0)
	if err != nil {
		return nil, err
	}
	errs, err := a.run(e.GetIndex(), entry)
	if err != nil {
		return nil, err
	}
	refused := len(errs) > 0 && errs[0] != nil
	if !refused {
		a.conf = next.conf
	}
	a.lastTerm = entry.GetTerm()
	a.lastSeq = entry.GetSequence()
	a.pending.applied(entry.GetTerm(), entry.GetSequence(), entry.GetNonce(), e.GetIndex(), errs)
	if refused {
		return nil, nil
	}
	return next, nil
}

// decrypt decrypts data and checks that its sequence number is the last one plus step.
func (a *Applier) decrypt(e *raftpb.Entry, data []byte, step uint64) (*logv1.Entry, error) {
	entry, err := a.opener.Open(data)
	if err != nil {
		return nil, err
	}
	want := step
	if entry.GetTerm() == a.lastTerm {
		want = a.lastSeq + step
	}
	if entry.GetTerm() != e.GetTerm() || entry.GetTerm() < a.lastTerm || entry.GetSequence() != want {
		return nil, fmt.Errorf("entry header has term %d and sequence %d, the raft entry has term %d, the previous header is (%d, %d): %w",
			entry.GetTerm(), entry.GetSequence(), e.GetTerm(), a.lastTerm, a.lastSeq, ErrSpliced)
	}
	return entry, nil
}

// run passes the entry to the Machine. A NotImplemented error stops the node, because
// this version does not support the entry.
func (a *Applier) run(index uint64, e *logv1.Entry) ([]error, error) {
	errs := a.machine.Apply(index, e.GetClock(), e.GetTransactions())
	for _, err := range errs {
		if err != nil && errdefs.IsNotImplemented(err) {
			return nil, err
		}
	}
	return errs, nil
}

// Manifest returns the manifest of a snapshot of the current state, without file, size
// and hash.
func (a *Applier) Manifest(cluster, history id.ID) *logv1.Manifest {
	return &logv1.Manifest{
		Format: ManifestFormat, LastTerm: a.lastTerm, LastSequence: a.lastSeq,
		Cluster: cluster.Bytes(), History: history.Bytes(),
	}
}

// ParseManifest returns the manifest of a snapshot.
func ParseManifest(snap *raftpb.Snapshot) (*logv1.Manifest, error) {
	m := &logv1.Manifest{}
	if err := proto.Unmarshal(snap.GetData(), m); err != nil {
		return nil, fmt.Errorf("snapshot %d: decode manifest: %w: %w", snap.GetMetadata().GetIndex(), err, errdefs.ErrDataLoss)
	}
	if m.GetFormat() != ManifestFormat {
		return nil, fmt.Errorf("snapshot %d: format %d, this version knows %d; run the version that wrote it: %w",
			snap.GetMetadata().GetIndex(), m.GetFormat(), ManifestFormat, errdefs.ErrNotImplemented)
	}
	return m, nil
}

// Restore loads the decrypted state of snap into the Machine and continues after it.
func (a *Applier) Restore(snap *raftpb.Snapshot, plain io.Reader) error {
	m, err := ParseManifest(snap)
	if err != nil {
		return err
	}
	meta := snap.GetMetadata()
	if !a.witness {
		if err := a.machine.Restore(plain); err != nil {
			return fmt.Errorf("restore snapshot %d: %w", meta.GetIndex(), err)
		}
	}
	a.index, a.term = meta.GetIndex(), meta.GetTerm()
	a.lastTerm, a.lastSeq = m.GetLastTerm(), m.GetLastSequence()
	a.conf = proto.CloneOf(meta.GetConfState())
	a.pending.snapshotRestored(meta.GetTerm(), m.GetLastTerm(), m.GetLastSequence())
	return nil
}
