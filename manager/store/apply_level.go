package store

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/version"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Apply depends on the feature level in the state and never on the version of the
// program, because managers of several versions apply the same log. former_levels.go
// has the conditions on the levels up to the floor.

// raiseFeatureLevel raises the cluster's feature level. A level that is already reached
// is not a conflict, because two leaders may raise it one after the other.
func (s *state) raiseFeatureLevel(op *logv1.RaiseFeatureLevel) *Conflict {
	old := s.cluster
	if old == nil {
		return conflictf(KindCluster, nil, "does not exist, its feature level cannot be raised")
	}
	if op.GetLevel() <= featurelevel.OfCluster(old) {
		return nil
	}
	c := proto.CloneOf(old)
	c.Meta, c.FeatureLevel = s.newMeta(old.GetMeta()), op.GetLevel()
	s.undo = append(s.undo, func() { s.cluster = old })
	s.cluster = c
	s.note(Change{Kind: KindCluster, Key: c.GetId()})
	s.beginSecretRecords(old)
	return nil
}

// unknownInOperation describes the part of op that this version does not know, "" if it knows
// everything. It checks the messages that apply interprets. Other objects keep their
// unknown fields, except tasks, which the store converts to a struct.
func unknownInOperation(op *logv1.Operation) string {
	var m proto.Message
	var status *modelv1.TaskStatus
	switch op := op.GetOp().(type) {
	case *logv1.Operation_PutCluster:
		return unknownLevel(op.PutCluster.GetFeatureLevel())
	case *logv1.Operation_RaiseFeatureLevel:
		if what := unknownLevel(op.RaiseFeatureLevel.GetLevel()); what != "" {
			return what
		}
		m = op.RaiseFeatureLevel
	case *logv1.Operation_CreateTask:
		m, status = op.CreateTask, op.CreateTask.GetStatus()
		if unknownAttachments(op.CreateTask.GetAttachments()) {
			return "has a task with an address of a later version"
		}
	case *logv1.Operation_PutService:
		if unknownAttachments(op.PutService.GetVirtualAddresses()) {
			return "has a service with an address of a later version"
		}
	case *logv1.Operation_Decide:
		m = op.Decide
	case *logv1.Operation_Report:
		m, status = op.Report, op.Report.GetStatus()
	case *logv1.Operation_Reports:
		if unknownReports(op.Reports) {
			return "has reports with a field of a later version"
		}
	case *logv1.Operation_Delete:
		m = op.Delete
	case *logv1.Operation_NodeObservation:
		m = op.NodeObservation
	case *logv1.Operation_NodeRole:
		m = op.NodeRole
	case *logv1.Operation_HashState:
		m = op.HashState
	case *logv1.Operation_LeaseEnded:
		m = op.LeaseEnded
	case *logv1.Operation_NodeNumber:
		m = op.NodeNumber
	case *logv1.Operation_DeploymentProgress:
		m = op.DeploymentProgress
		for _, step := range op.DeploymentProgress.GetSteps() {
			if len(step.ProtoReflect().GetUnknown()) > 0 {
				m = step
			}
		}
	}
	if m != nil && len(m.ProtoReflect().GetUnknown()) > 0 {
		return fmt.Sprintf("has a field of a later version in %s", m.ProtoReflect().Descriptor().Name())
	}
	if len(status.ProtoReflect().GetUnknown()) > 0 {
		return "has a task status with a field of a later version"
	}
	return ""
}

// unknownInRecord describes the part of a snapshot record that this version does not know, ""
// if it knows everything.
func unknownInRecord(rec *logv1.Record) string {
	switch r := rec.GetRecord().(type) {
	case *logv1.Record_Cluster:
		return unknownLevel(r.Cluster.GetFeatureLevel())
	case *logv1.Record_Task:
		if len(r.Task.ProtoReflect().GetUnknown()) > 0 || len(r.Task.GetStatus().ProtoReflect().GetUnknown()) > 0 {
			return "has a task with a field of a later version"
		}
		if unknownAttachments(r.Task.GetAttachments()) {
			return "has a task with an address of a later version"
		}
	case *logv1.Record_Service:
		if unknownAttachments(r.Service.GetVirtualAddresses()) {
			return "has a service with an address of a later version"
		}
	case *logv1.Record_ReleasedAddress:
		if unknownAttachments([]*modelv1.Attachment{r.ReleasedAddress.GetAttachment()}) {
			return "has a released address of a later version"
		}
	}
	return ""
}

func unknownLevel(level uint32) string {
	if level <= version.FeatureLevel {
		return ""
	}
	return fmt.Sprintf("is of a swarm at feature level %d, and version %s knows levels up to %d", level, version.Version, version.FeatureLevel)
}

// FeatureLevel returns the cluster's feature level.
func (s *Snapshot) FeatureLevel() uint32 { return featurelevel.OfCluster(s.state.cluster) }

// ManagerFeatureLevels returns the feature levels that the managers support.
func (s *Snapshot) ManagerFeatureLevels() featurelevel.Managers {
	return featurelevel.Compare(s.Members())
}
