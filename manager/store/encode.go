package store

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"iter"

	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The snapshot formats differ only in their number. The number stops older programs,
// which do not know the feature level of the state and would apply later entries
// differently.
const (
	firstSnapshotFormat  = 1 // feature level 1
	secondSnapshotFormat = 2 // feature level 2 and higher
)

// formatOf returns the snapshot format for the feature level of c.
func formatOf(c *modelv1.Cluster) uint32 {
	if writesSecondFormat(c) {
		return secondSnapshotFormat
	}
	return firstSnapshotFormat
}

// Encode writes the snapshot as length-delimited Records: a header, the objects, and an
// end record with their number. The state is immutable, so a slow writer blocks no other
// goroutine. Equal states give equal bytes.
func (s *Snapshot) Encode(w io.Writer) error {
	e := encoder{w: bufio.NewWriterSize(w, 64<<10)}
	e.writeRecord(&logv1.Record{Record: &logv1.Record_Header{Header: &logv1.SnapshotHeader{
		Format: formatOf(s.state.cluster), Index: s.state.index, LogTime: s.state.now,
	}}})
	e.records = 0
	for _, k := range kinds {
		if k.encode != nil {
			k.encode(&e, s.state)
		}
	}
	each(&e, s.state.answered.all(), func(v *logv1.CompletedRequest) *logv1.Record {
		return &logv1.Record{Record: &logv1.Record_CompletedRequest{CompletedRequest: v}}
	})
	encodeAddresses(&e, s.state)
	for _, line := range s.state.trail.After(0) {
		e.writeRecord(&logv1.Record{Record: &logv1.Record_Audit{Audit: line}})
	}
	e.writeRecord(&logv1.Record{Record: &logv1.Record_End{End: &logv1.SnapshotEnd{Records: e.records}}})
	if err := errors.Join(e.err, e.w.Flush()); err != nil {
		return fmt.Errorf("encode snapshot at index %d: %w", s.Index(), err)
	}
	return nil
}

var deterministic = protodelim.MarshalOptions{MarshalOptions: proto.MarshalOptions{Deterministic: true}}

// encoder writes records until the first error.
type encoder struct {
	w       *bufio.Writer
	records uint64
	err     error
}

func (e *encoder) writeRecord(r *logv1.Record) {
	if e.err == nil {
		_, e.err = deterministic.MarshalTo(e.w, r)
		e.records++
	}
}

func each[T any](e *encoder, objs iter.Seq[T], record func(T) *logv1.Record) {
	for v := range objs {
		if e.err != nil {
			return
		}
		e.writeRecord(record(v))
	}
}

// Restore replaces the whole state, including index and log time, with the output of
// Encode. It resets every watch. If r is not a complete snapshot of a known format, the
// store does not change.
func (s *Store) Restore(r io.Reader) error {
	next, err := decode(bufio.NewReaderSize(r, 64<<10))
	if err != nil {
		return fmt.Errorf("restore snapshot: %w", err)
	}
	s.writing.Lock()
	defer s.writing.Unlock()
	now := &Snapshot{state: next, clock: logClock{}.after(next.now)}
	s.snap.Store(now)
	if s.observer != nil {
		s.observer.Restored(now)
	}
	s.hub.resetAll(next.index)
	return nil
}

// maxRecordBytes limits one record. An object comes from one log entry, which is much
// smaller.
const maxRecordBytes = 64 << 20

func decode(r protodelim.Reader) (*state, error) {
	st := newState()
	for n := uint64(0); ; n++ {
		rec := &logv1.Record{}
		if err := (protodelim.UnmarshalOptions{MaxSize: maxRecordBytes}).UnmarshalFrom(r, rec); err != nil {
			if errors.Is(err, io.EOF) {
				err = io.ErrUnexpectedEOF // a complete snapshot ends with an end record
			}
			return nil, fmt.Errorf("record %d: %w", n, err)
		}
		if n == 0 {
			if err := st.readHeader(rec.GetHeader()); err != nil {
				return nil, err
			}
			continue
		}
		if end := rec.GetEnd(); end != nil {
			if end.GetRecords() != n-1 {
				return nil, fmt.Errorf("got %d records, the end record says %d", n-1, end.GetRecords())
			}
			st.undo = nil
			st.applyCountChanges()
			return st, nil
		}
		if !st.addRecord(rec) {
			return nil, &Unreadable{Index: st.index, What: fmt.Sprintf("snapshot record %d is of a kind this version does not know", n)}
		}
		if what := unknownInRecord(rec); what != "" {
			return nil, &Unreadable{Index: st.index, What: fmt.Sprintf("snapshot record %d %s", n, what)}
		}
	}
}

func (s *state) readHeader(h *logv1.SnapshotHeader) error {
	if h == nil {
		return errors.New("the first record is not a header")
	}
	if f := h.GetFormat(); f != firstSnapshotFormat && f != secondSnapshotFormat {
		return &Unreadable{Index: h.GetIndex(), What: fmt.Sprintf("snapshot format %d, this version reads up to %d", f, secondSnapshotFormat)}
	}
	s.index, s.now = h.GetIndex(), h.GetLogTime()
	return nil
}

// addRecord adds one record. It returns false if it does not know the kind.
func (s *state) addRecord(rec *logv1.Record) bool {
	switch r := rec.GetRecord().(type) {
	case *logv1.Record_Cluster:
		s.cluster = r.Cluster
	case *logv1.Record_Node:
		s.nodes.set(r.Node)
	case *logv1.Record_Member:
		s.members.set(r.Member)
	case *logv1.Record_Service:
		s.services.set(r.Service)
		s.setHolders(id.Of(r.Service.GetId()), AttachmentsFromProto(r.Service.GetVirtualAddresses()))
	case *logv1.Record_Revision:
		s.revisions.set(r.Revision)
		for _, m := range volumeMountsOf(r.Revision) {
			s.volumeMounts.set(m)
		}
	case *logv1.Record_Task:
		t := TaskFromProto(r.Task)
		s.tasks.set(t)
		s.count(nil, t)
		if !t.Terminal() {
			s.setHolders(t.ID, t.Attachments)
		}
	case *logv1.Record_Claim:
		s.claims.set(r.Claim)
	case *logv1.Record_User:
		s.users.set(r.User)
	case *logv1.Record_Token:
		s.tokens.set(r.Token)
	case *logv1.Record_Network:
		s.networks.set(r.Network)
	case *logv1.Record_File:
		s.files.set(r.File)
		s.fileBytes += len(r.File.GetData())
	case *logv1.Record_Volume:
		s.volumes.set(r.Volume)
	case *logv1.Record_NodeFailure:
		s.failures.set(r.NodeFailure)
	case *logv1.Record_Team:
		s.teams.set(r.Team)
	case *logv1.Record_ClusterVolume:
		s.clusterVolumes.set(r.ClusterVolume)
	case *logv1.Record_Issuer:
		s.issuers.set(r.Issuer)
	case *logv1.Record_Deployment:
		s.deployments.set(r.Deployment)
	case *logv1.Record_ReleasedAddress:
		for _, a := range AttachmentsFromProto([]*modelv1.Attachment{r.ReleasedAddress.GetAttachment()}) {
			s.addresses.set(&AddressHolder{Attachment: a, Owner: id.Of(r.ReleasedAddress.GetOwner()), ReleasedAt: r.ReleasedAddress.GetAt()})
		}
	case *logv1.Record_CompletedRequest:
		s.answered.set(r.CompletedRequest)
	case *logv1.Record_Audit:
		s.trail.Load(r.Audit)
	default:
		return false
	}
	return true
}
