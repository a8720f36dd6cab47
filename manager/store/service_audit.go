package store

import (
	"bytes"
	"slices"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/servicespec"
	"github.com/skep-project/skep/manager/audit"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// The leader runs the code in this file before it proposes a unit. Apply must not call it, because its texts may change with
// each version. The unit expects the version of each service that it writes, so the texts are true if the unit is applied.

// serviceAudits describes the changes of the services that tx writes, as far as a record names them.
func (tx *Tx) serviceAudits() (out []*logv1.ServiceAudit) {
	if tx.base.FeatureLevel() < featurelevel.Seventh {
		return nil
	}
	var services [][]byte
	for _, op := range tx.unit.GetOperations() {
		key := op.GetPutService().GetId()
		isNew := key != nil && !slices.ContainsFunc(services, func(other []byte) bool { return bytes.Equal(other, key) })
		if isNew && len(services) < maxObjectsPerRecord {
			services = append(services, key)
		}
	}
	before, after := tx.base.Whole().state, tx.Whole().state
	for _, key := range services {
		next := after.serviceVersion(after.service(key))
		if next.Service == nil {
			continue
		}
		a := serviceAudit(before.serviceVersion(before.service(key)), next, audit.ChangeBytes/len(services))
		if len(a.GetChanges()) > 0 || a.GetRollback() {
			out = append(out, a)
		}
	}
	return out
}

// AutomaticRollback returns the value of Unit.audits for a unit that writes svc, which the swarm has rolled back by itself.
func (s *Snapshot) AutomaticRollback(svc *modelv1.Service, cause string) []*logv1.ServiceAudit {
	if s.FeatureLevel() < featurelevel.Seventh {
		return nil
	}
	st := s.Whole().state
	a := serviceAudit(st.serviceVersion(st.service(svc.GetId())), st.serviceVersion(svc), audit.ChangeBytes)
	a.Rollback, a.Cause = true, cause // the same plan may have completed the rollback
	return []*logv1.ServiceAudit{a}
}

func (s *state) serviceVersion(svc *modelv1.Service) servicespec.Version {
	return servicespec.Version{Service: svc, Template: s.targetTemplate(svc)}
}

func serviceAudit(old, next servicespec.Version, room int) *logv1.ServiceAudit {
	var changes []audit.Change
	for _, d := range servicespec.Differences(old, next) {
		changes = append(changes, audit.Change{Change: d.Change, Kind: d.Kind, Value: d.Value})
	}
	a := &logv1.ServiceAudit{Service: next.Service.GetId(), Rollback: rollout.StartsRollback(old.Service, next.Service)}
	for _, c := range audit.Fit(changes, room) {
		a.Changes = append(a.Changes, &logv1.AuditChange{Change: c.Change, Kind: c.Kind, Value: c.Value, Omitted: c.Omitted})
	}
	return a
}
