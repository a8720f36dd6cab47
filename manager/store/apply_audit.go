package store

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/audit"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

// recordTransaction adds the audit records of an applied transaction to the trail. changes are its
// changes, was is the cluster's previous history id, before is the state before the
// entry. Work that the cluster does itself has no initiator, and creates a record only for each of audits.
func (s *state) recordTransaction(before *state, tx *logv1.Transaction, audits []*logv1.ServiceAudit, was []byte, changes []Change) {
	if h := s.cluster.GetHistory(); len(was) > 0 && !slices.Equal(was, h) {
		s.record(audit.Record{Who: audit.Swarm, Did: audit.History, Result: audit.Done, Cluster: idText(s.cluster.GetId()), HistoryID: idText(h)})
	}
	if initiator := tx.GetInitiator(); initiator != nil && len(tx.GetUnits()) > 0 {
		r := auditRecord(initiator)
		r.Result = audit.Done
		if req := tx.GetRequest(); req != nil {
			r.Request = hex.EncodeToString(req.GetId())
		}
		r.Objects, r.More = s.changedObjects(before, changes, audits)
		if len(r.Objects) > 0 || !slices.ContainsFunc(changes, func(c Change) bool { return c.Kind == KindDeployment }) {
			for _, r := range s.withExposedSecrets(before, r, changes) {
				s.record(r)
			}
		}
	} else {
		for i, a := range audits {
			r := audit.Record{Who: audit.Swarm, Did: audit.Rollback, Result: audit.Done, Reason: a.GetCause()}
			r.Objects, _ = s.changedObjects(before, []Change{{Kind: KindService, Key: a.GetService()}}, audits[i:i+1])
			s.record(r)
		}
	}
	for _, e := range tx.GetAuditEvents() {
		s.record(auditEventRecord(e))
	}
	if v := tx.GetAuditSignature(); v != nil {
		s.record(audit.Record{Who: audit.Swarm, Did: audit.Checkpoint, Result: audit.Done, Seal: sealFromProto(v)})
	}
}

// appliedAudits returns the audits of those units of tx that were applied. result is the result of tx.
func appliedAudits(tx *logv1.Transaction, result error) (out []*logv1.ServiceAudit) {
	partial, _ := result.(*Partial) //nolint:errorlint // apply returns it unwrapped
	for i, u := range tx.GetUnits() {
		if len(u.GetAudits()) > 0 && (partial == nil || !slices.Contains(partial.Units, i)) {
			out = append(out, u.GetAudits()...)
		}
	}
	return out
}

// record adds r to the trail. It starts an empty trail with a Begin record.
func (s *state) record(r audit.Record) {
	r.Index, r.At = s.index, time.Unix(0, s.now)
	if s.trail.Len() == 0 {
		s.trail.Append(audit.Record{Index: r.Index, At: r.At, Who: audit.Swarm, Did: audit.Begin, Result: audit.Done,
			Cluster: idText(s.cluster.GetId()), HistoryID: idText(s.cluster.GetHistory())})
	}
	s.trail.Append(r)
}

// auditRecord returns a record with the initiator and the action. It renames actions that are
// reserved for the trail, so that a faulty manager cannot break the chain.
func auditRecord(initiator *logv1.Initiator) audit.Record {
	r := audit.Record{Who: initiator.GetWho(), User: idText(initiator.GetUser()), On: idText(initiator.GetOn()), From: initiator.GetFrom(), Via: idText(initiator.GetVia()), Did: initiator.GetMethod()}
	if audit.Reserved(r.Did) {
		r.Did = "Unknown" + r.Did
	}
	return r
}

func auditEventRecord(e *logv1.AuditEvent) audit.Record {
	r := auditRecord(e.GetInitiator())
	r.By, r.Code, r.Reason, r.Result = idText(e.GetBy()), e.GetCode(), e.GetReason(), audit.Refused
	switch {
	case r.Code != "":
	case e.GetRequested():
		r.Result = audit.Requested
	default:
		r.Result = audit.Done
	}
	if e.GetCount() > 1 {
		r.Count, r.First = e.GetCount(), time.Unix(0, e.GetFirst())
	}
	for _, o := range e.GetObjects() {
		r.Objects = append(r.Objects, audit.Object{Kind: o.GetKind(), ID: idText(o.GetId()), Name: o.GetName(), Became: o.GetBecame()})
	}
	return r
}

func sealFromProto(v *logv1.AuditSignature) *audit.Seal {
	out := &audit.Seal{Cluster: idText(v.GetCluster()), History: idText(v.GetHistory()), Seq: v.GetSeq(), At: time.Unix(0, v.GetAt()), Signature: v.GetSignature()}
	copy(out.Hash[:], v.GetHash())
	copy(out.Root[:], v.GetRoot())
	out.Manager = v.GetManager()
	return out
}

// maxObjectsPerRecord limits the objects that a record names.
const maxObjectsPerRecord = 16

// changedObjects returns the changed objects with their current or previous names. more is the
// number of objects beyond maxObjectsPerRecord.
func (s *state) changedObjects(before *state, changes []Change, audits []*logv1.ServiceAudit) (out []audit.Object, more int) {
	seen := map[string]bool{} // the removal of an issuer changes thousands of users
	for _, c := range changes {
		if !known(c.Kind) || kinds[c.Kind].describe == nil || seen[objectKey(c.Kind, c.Key)] {
			continue
		}
		if s.isQuietDeploymentChange(before, c) {
			continue
		}
		if seen[objectKey(c.Kind, c.Key)] = true; len(out) >= maxObjectsPerRecord {
			more++
			continue
		}
		text := idText(c.Key)
		if c.Kind == KindMember {
			text = fmt.Sprintf("%x", c.Key)
		}
		name, words := kinds[c.Kind].describe(before, s, c.Key)
		var settings []audit.Change
		if i := slices.IndexFunc(audits, func(a *logv1.ServiceAudit) bool { return bytes.Equal(a.GetService(), c.Key) }); i >= 0 && c.Kind == KindService {
			words, settings = s.auditedService(before, audits[i], words)
		}
		out = append(out, audit.Object{Kind: kinds[c.Kind].name, ID: text, Name: name, Became: strings.Join(words, ", "), Changes: settings})
		if c.Kind == KindUser && before.user(c.Key) == nil && s.user(c.Key).GetLogin() != nil {
			out = append(out, s.loginOrigin(s.user(c.Key).GetLogin())...)
		}
	}
	return out, more
}

// auditedService returns the words and the changed settings of a service that the leader has described. words are those for an
// entry without such a description.
func (s *state) auditedService(before *state, a *logv1.ServiceAudit, words changeText) (_ changeText, settings []audit.Change) {
	if oneOff := s.service(a.GetService()).GetOneOff(); oneOff != nil && before.service(a.GetService()) == nil {
		words = changeText{oneOffOrigin(oneOff)} // without the program, which can be an argument of the image's entrypoint
	}
	if a.GetRollback() {
		words = slices.Insert(words, 0, "rolled back")
	}
	for _, c := range a.GetChanges() {
		settings = append(settings, audit.Change{Change: c.GetChange(), Kind: c.GetKind(), Value: c.GetValue(), Omitted: c.GetOmitted()})
	}
	return words, settings
}

// idText formats an id. It returns "" if b is not a valid id or is zero.
func idText(b []byte) string {
	x, err := id.FromBytes(b)
	if err != nil || x.IsZero() {
		return ""
	}
	return x.String()
}

// unknownAudit reports whether the audit data of tx has fields of a later version.
func unknownAudit(tx *logv1.Transaction) bool {
	later := func(initiator *logv1.Initiator) bool {
		return initiator != nil && len(initiator.ProtoReflect().GetUnknown()) > 0
	}
	return later(tx.GetInitiator()) || tx.GetAuditSignature() != nil && len(tx.GetAuditSignature().ProtoReflect().GetUnknown()) > 0 ||
		slices.ContainsFunc(tx.GetAuditEvents(), func(e *logv1.AuditEvent) bool {
			return len(e.ProtoReflect().GetUnknown()) > 0 || later(e.GetInitiator()) ||
				slices.ContainsFunc(e.GetObjects(), func(o *logv1.AuditObject) bool { return len(o.ProtoReflect().GetUnknown()) > 0 })
		})
}

// unknownServiceAudit reports whether a has fields of a later version.
func unknownServiceAudit(a *logv1.ServiceAudit) bool {
	return len(a.ProtoReflect().GetUnknown()) > 0 ||
		slices.ContainsFunc(a.GetChanges(), func(c *logv1.AuditChange) bool { return len(c.ProtoReflect().GetUnknown()) > 0 })
}
