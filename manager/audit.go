package manager

import (
	"context"
	"crypto"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/manager/audit"
	"github.com/skep-project/skep/manager/auditor"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
)

// newAuditRecorder returns the recorder that sends audit records to the leader.
func (m *Manager) newAuditRecorder() *auditor.Recorder {
	return auditor.New(auditor.Config{Self: m.cfg.Node, Report: m.sendAuditEvents, Log: m.cfg.Log})
}

// sendAuditEvents writes this manager's audit records to the trail, through the leader.
func (m *Manager) sendAuditEvents(ctx context.Context, events []*logv1.AuditEvent) error {
	a := raftAdapter{m}
	if a.IsLeader() {
		return m.recordAuditEvents(ctx, m.cfg.Node, events)
	}
	conn, err := a.Conn(ctx)
	if err != nil {
		return err
	}
	_, err = raftv1.NewMembersClient(conn).Witness(ctx, &raftv1.WitnessRequest{AuditEvents: events})
	return err
}

// recordAuditEvents writes the audit records of the manager by to the trail.
func (m *Manager) recordAuditEvents(ctx context.Context, by id.ID, events []*logv1.AuditEvent) error {
	if err := auditor.Sanitize(by, events); err != nil {
		return err
	}
	return m.appendAudit(ctx, &logv1.Transaction{AuditEvents: events})
}

func (m *Manager) appendAudit(ctx context.Context, t *logv1.Transaction) error {
	tx, err := proto.Marshal(t)
	if err != nil {
		return fmt.Errorf("encode an audit record: %w", err)
	}
	return m.commit(ctx, tx)
}

// checkpointInterval is the interval at which the leader checks whether the trail needs a
// checkpoint.
const checkpointInterval = 30 * time.Second

// addCheckpoint signs the audit trail with the CA's key if a checkpoint is due.
func (m *Manager) addCheckpoint(ctx context.Context) error {
	snap := m.store.Snapshot()
	c := snap.Cluster()
	if c == nil || !snap.Trail().NeedsCheckpoint(snap.Now()) {
		return nil
	}
	s := &audit.Seal{Cluster: idString(c.GetId()), History: idString(c.GetHistory()), Seq: snap.Trail().Last(), Hash: snap.Trail().Head(), At: snap.Now()}
	if err := m.signCheckpoint(c.GetRoot(), audit.ForTrail, s); err != nil {
		return err
	}
	err := m.appendAudit(ctx, &logv1.Transaction{AuditSignature: &logv1.AuditSignature{
		Cluster: c.GetId(), History: c.GetHistory(), Seq: s.Seq, Hash: s.Hash[:], At: s.At.UnixNano(), Root: s.Root[:], Signature: s.Signature, Manager: s.Manager,
	}})
	if err != nil {
		return fmt.Errorf("checkpoint of the audit trail: %w", err)
	}
	return nil
}

// signCheckpoint signs s with the root's key. If an external CA holds that key, it signs with this
// manager's own key, which the root has certified.
func (m *Manager) signCheckpoint(root *modelv1.RootCA, p audit.Purpose, s *audit.Seal) error {
	if key := root.GetKey(); len(key) > 0 || len(root.GetExternal()) == 0 {
		return s.Sign(p, root.GetCertificates(), sealed.NewSecret(key))
	}
	own := m.cfg.Credential.Get()
	key, ok := own.TLS().PrivateKey.(crypto.Signer)
	if !ok {
		return errors.New("sign the audit trail: this manager's key does not support signing")
	}
	return s.SignAs(p, root.GetCertificates(), own.Leaf, key)
}

// idString formats an id. It returns "" if b is not a valid id or is zero.
func idString(b []byte) string {
	x, err := id.FromBytes(b)
	if err != nil || x.IsZero() {
		return ""
	}
	return x.String()
}
