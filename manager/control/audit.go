package control

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/audit"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// maxRecordsPerMessage is the maximum number of records per message, about 100 KiB.
	maxRecordsPerMessage = 256
	// maxTail is the maximum number of records for a request of the newest ones.
	maxTail = 10_000
)

// ReadAudit sends the records of the audit trail. If requested, it also sends new records
// as they arrive, or exports the complete trail with its signature.
func (s *Server) ReadAudit(msg *controlv1.ReadAuditRequest, stream grpc.ServerStreamingServer[controlv1.ReadAuditResponse]) error {
	if err := checkReadAudit(msg); err != nil {
		return err
	}
	if msg.GetExport() {
		return s.exportAudit(s.snapshot(), stream)
	}
	w := s.cfg.DB.Watch(store.Key{Kind: store.KindAudit}) // before the snapshot, so that no record is missed
	defer w.Close()
	snap := s.snapshot()
	r := &auditReader{msg: msg, stream: stream, lastSeq: msg.GetAfter()}
	if last := snap.Trail().Last(); r.lastSeq > last {
		return rpc.Refuse(rpc.Errorf(errdefs.ErrOutOfRange, "audit record %d does not exist: the newest is %d", r.lastSeq, last),
			"the swarm was restored from an older state; read the trail from the beginning, or omit --since")
	}
	if msg.GetSince() > 0 {
		r.lastSeq = max(r.lastSeq, snap.Trail().Since(time.Unix(0, msg.GetSince())))
	}
	ticker := time.NewTicker(contactInterval)
	defer ticker.Stop()
	for {
		over := msg.GetUntil() != 0 && now(snap) > msg.GetUntil()
		if err := r.read(snap); err != nil || r.done || over || !msg.GetFollow() {
			return err
		}
		if err := s.awaitAudit(stream.Context(), w, ticker.C); err != nil {
			return err
		}
		snap = s.snapshot()
	}
}

// awaitAudit waits for new records. It returns an error if this manager loses contact
// with the quorum, so that the caller tries another manager.
func (s *Server) awaitAudit(ctx context.Context, w *store.Watch, tick <-chan time.Time) error {
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-w.C():
		w.Take()
	case <-tick:
		return s.cfg.Group.Contact()
	}
	return nil
}

func checkReadAudit(msg *controlv1.ReadAuditRequest) error {
	f := msg.GetFilter()
	var fs faults.List
	fs.Check(len(f.GetWho())+len(f.GetObjects())+len(f.GetDid())+len(f.GetResults()) <= lookup.MaxValues, "filter: at most %d values", lookup.MaxValues)
	fs.Check(msg.GetSince() >= 0 && msg.GetUntil() >= 0, "since and until: want times after 1970")
	fs.Check(msg.GetTail() <= maxTail, "tail %d: at most %d", msg.GetTail(), maxTail)
	for _, r := range f.GetResults() {
		fs.Check(slices.Contains([]string{audit.Done, audit.Refused, audit.Requested}, r), "result %q: want %s, %s or %s", faults.Truncate(r), audit.Done, audit.Refused, audit.Requested)
	}
	return fs.Err("audit")
}

// An auditReader sends records to one caller.
type auditReader struct {
	msg    *controlv1.ReadAuditRequest
	stream grpc.ServerStreamingServer[controlv1.ReadAuditResponse]
	// lastSeq is the last record that was checked. sent is true after the first message.
	lastSeq uint64
	sent    bool
	done    bool
}

// read sends the matching records after at. It always sends a first message, because that
// contains the position.
func (r *auditReader) read(snap *store.Snapshot) error {
	tail := r.msg.GetTail()
	if r.sent {
		tail = 0
	}
	var lines [][]byte
	for seq, line := range snap.Trail().After(r.lastSeq) {
		rec, err := audit.Parse(line)
		if err != nil {
			return rpc.Errorf(errdefs.ErrDataLoss, "read audit record %d: %v", seq, err)
		}
		if until := r.msg.GetUntil(); until != 0 && rec.At.UnixNano() > until {
			r.done = true
			break
		}
		r.lastSeq = seq
		if !passesAudit(&rec, r.msg.GetFilter()) {
			continue
		}
		lines = append(lines, line)
		switch {
		case tail > 0:
			lines = lines[max(0, len(lines)-int(tail)):]
		case len(lines) == maxRecordsPerMessage:
			if err := r.send(lines); err != nil {
				return err
			}
			lines = nil
		}
	}
	for len(lines) > maxRecordsPerMessage {
		if err := r.send(lines[:maxRecordsPerMessage]); err != nil {
			return err
		}
		lines = lines[maxRecordsPerMessage:]
	}
	if len(lines) == 0 && r.sent {
		return nil
	}
	return r.send(lines)
}

func (r *auditReader) send(lines [][]byte) error {
	r.sent = true
	return r.stream.Send(&controlv1.ReadAuditResponse{Lines: lines, At: r.lastSeq})
}

// passesAudit reports whether a record matches the filter.
func passesAudit(r *audit.Record, f *controlv1.AuditFilter) bool {
	return matchesAny(f.GetWho(), func(w string) bool { return matchesInitiator(r, w) }) &&
		matchesAny(f.GetObjects(), func(w string) bool { return matchesObject(r, w) }) &&
		matchesAny(f.GetDid(), func(w string) bool { return strings.EqualFold(w, r.Did) }) &&
		matchesAny(f.GetResults(), func(w string) bool { return w == r.Result })
}

func matchesAny(want []string, is func(string) bool) bool {
	return len(want) == 0 || slices.ContainsFunc(want, is)
}

// matchesInitiator reports whether word names the initiator of a record: the stored name, the name
// without its kind, or for a node a prefix of its id.
func matchesInitiator(r *audit.Record, word string) bool {
	_, name, _ := strings.Cut(r.Who, ":")
	return word == r.Who || name != "" && word == name || word == r.User ||
		strings.HasPrefix(r.Who, "node:") && (strings.HasPrefix(name, word) || strings.HasPrefix(r.Who, word) && len(word) > len("node:"))
}

// matchesObject reports whether word is the name, or a prefix of the id, of an object in the
// record.
func matchesObject(r *audit.Record, word string) bool {
	kind, rest, typed := strings.Cut(word, ":")
	return slices.ContainsFunc(r.Objects, func(o audit.Object) bool {
		return word == o.Name || strings.HasPrefix(o.ID, word) ||
			typed && kind == o.Kind && (rest == o.Name || rest != "" && strings.HasPrefix(o.ID, rest))
	})
}

// exportAudit sends the complete trail with its head and a signature over the last
// record.
func (s *Server) exportAudit(snap *store.Snapshot, stream grpc.ServerStreamingServer[controlv1.ReadAuditResponse]) error {
	c, err := cluster(snap)
	if err != nil {
		return err
	}
	trail := snap.Trail()
	seal, err := s.signedCheckpoint(c, trail, snap.Now())
	if err != nil {
		return err
	}
	head := &controlv1.AuditHead{Cluster: c.GetId(), History: c.GetHistory(), Roots: c.GetRoot().GetCertificates()}
	if err := stream.Send(&controlv1.ReadAuditResponse{Head: head}); err != nil {
		return err
	}
	var lines [][]byte
	for seq, line := range trail.After(0) {
		if lines = append(lines, line); len(lines) == maxRecordsPerMessage || seq == trail.Last() {
			if err := stream.Send(&controlv1.ReadAuditResponse{Lines: lines, At: seq}); err != nil {
				return err
			}
			lines = nil
		}
	}
	return stream.Send(&controlv1.ReadAuditResponse{At: trail.Last(), Seal: seal})
}

// signedCheckpoint returns a signed checkpoint of the trail, or an error if no key can sign it.
func (s *Server) signedCheckpoint(c *modelv1.Cluster, trail *audit.Trail, at time.Time) (*controlv1.AuditSeal, error) {
	seal := &audit.Seal{Cluster: id.Of(c.GetId()).String(), History: id.Of(c.GetHistory()).String(), Seq: trail.Last(), Hash: trail.Head(), At: at}
	if err := s.cfg.SignCheckpoint(c.GetRoot(), audit.ForExport, seal); err != nil {
		return nil, err
	}
	return &controlv1.AuditSeal{Seq: seal.Seq, Hash: seal.Hash[:], At: at.UnixNano(), Root: seal.Root[:], Signature: seal.Signature, Manager: seal.Manager}, nil
}
