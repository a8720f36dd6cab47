package workload

import (
	"context"
	"crypto/sha256"
	"fmt"
	"hash"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/wait"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

const (
	batchInterval = time.Hour
	recordTimeout = 10 * time.Second
	// maxUnrecorded limits the batches that wait for a leader. Beyond it, the open batch grows.
	maxUnrecorded = 48
)

// A journal numbers the lines of a batch and computes their digest. The zero value has no open batch.
type journal struct {
	mu     sync.Mutex // guards the fields below
	batch  string
	first  time.Time
	lines  uint64
	digest hash.Hash
}

// add returns the line for a signature. Sorted, the lines of a batch are in the order of the digest.
func (j *journal) add(now time.Time, fields ...string) string {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.lines == 0 {
		j.batch, j.first, j.digest = id.New().String(), now, sha256.New()
	}
	j.lines++
	line := fmt.Sprintf("%s,%09d,%s", j.batch, j.lines, strings.Join(fields, ","))
	fmt.Fprintln(j.digest, line)
	return line
}

// close ends the batch and returns its event, or nil if it has no line.
func (j *journal) close() *logv1.AuditEvent {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.lines == 0 {
		return nil
	}
	event := &logv1.AuditEvent{
		Initiator: &logv1.Initiator{Who: "swarm", Method: "SignForServices"}, Count: j.lines, First: j.first.UnixNano(),
		Objects: []*logv1.AuditObject{{Kind: "signatures", Name: j.batch, Became: fmt.Sprintf("sha256 %x", j.digest.Sum(nil))}},
	}
	j.lines = 0
	return event
}

func (s signing) log(ctx context.Context, kind, serial string, notAfter time.Time) {
	line := s.journal.add(s.now, kind, serial, s.who.Names.GetCommonName(), s.who.Task.String(), s.node.String(), notAfter.UTC().Format(time.RFC3339))
	s.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "signed for a service", slog.String("signature", line))
}

// Run records a batch each hour until ctx ends.
func (s *Server) Run(ctx context.Context) error {
	var unrecorded []*logv1.AuditEvent
	for wait.Sleep(ctx, batchInterval) {
		if len(unrecorded) < maxUnrecorded {
			if event := s.journal.close(); event != nil {
				unrecorded = append(unrecorded, event)
			}
		}
		if len(unrecorded) == 0 {
			continue
		}
		if err := s.record(ctx, unrecorded); err == nil {
			unrecorded = nil
		} else if ctx.Err() == nil {
			s.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "recording the digest of signatures in the audit trail failed, retrying in an hour", slog.Any("err", err))
		}
	}
	return ctx.Err()
}

func (s *Server) record(ctx context.Context, events []*logv1.AuditEvent) error {
	ctx, stop := context.WithTimeout(ctx, recordTimeout)
	defer stop()
	return s.cfg.Record(ctx, events)
}
