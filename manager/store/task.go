package store

import (
	"sync"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/slot"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Task is one attempt to fill a slot. Tasks are the most numerous objects, so the store
// keeps them as a compact struct with few pointers instead of a protobuf message. It is
// immutable.
//
// A task takes at most 450 bytes, including its indexes. A test checks this limit.
type Task struct {
	ID, Service id.ID
	// Node is zero until the task is placed, and then never changes.
	Node     id.ID
	Revision uint64
	// Slot starts at 1. It is 0 for a task of a global service, which belongs to a node.
	Slot uint64
	// Run is the number of the job's run that the task belongs to, 0 without a job.
	Run uint64
	// CreatedIndex is the index of the entry that created the task. DecidedIndex is that
	// of the entry that last wrote Desired, Node or Revision; Expect compares it. Reports
	// do not change it, so they do not conflict with plans.
	CreatedIndex, DecidedIndex uint64
	Desired, Observed          modelv1.TaskState
	// Role is the part that the task has in its slot. It is UNSPECIFIED below feature level 4.
	Role modelv1.TaskRole
	// HostLost is true if the task has ended because its host rebooted. From feature level 4.
	HostLost bool
	// Interrupted is true from a planned stop in the slot until this task serves. From feature level 4.
	Interrupted bool
	// Log times in Unix nanoseconds: of the creation, of the last change of Desired, and
	// of the commit of Observed. AgentAt is the agent's clock and only displayed.
	CreatedAt, DesiredAt, ObservedAt, AgentAt int64
	// RanAt is the log time at which the state RUNNING was committed, or 0. From feature level 4.
	RanAt int64
	// Memory describes the earlier tasks of the slot. It is nil if there is nothing to remember.
	Memory *modelv1.SlotMemory
	// Reason says why the task is pending.
	Reason string
	// Attachments has the addresses of the task, one per network. It is written with Node. It
	// is empty if the task uses the network of its host.
	Attachments []Attachment
	// Volumes has the ids of the pinned volumes of the task. It is written with Node.
	Volumes []id.ID
	// ClusterVolumes has the ids of the cluster volumes of the task. It is written with Node.
	ClusterVolumes []id.ID
	// Detail is the reported status if it has more than a state and its times: message,
	// error, exit code, the answer to a probe or a readiness. Else nil.
	Detail *modelv1.TaskStatus
}

// Status returns the observed status of t. It is never nil.
func (t *Task) Status() *modelv1.TaskStatus {
	if t.Detail != nil {
		return t.Detail
	}
	return &modelv1.TaskStatus{State: t.Observed, At: t.ObservedAt, AgentAt: t.AgentAt}
}

// ErrorText returns the error of t for people, or "". After a power cut, the agent knows only that the container is gone.
func (t *Task) ErrorText() string {
	if t.HostLost && t.RanAt != 0 {
		return "task: its host restarted"
	}
	return t.Detail.GetError()
}

// ProbeAnswer returns where the container of t has answered its probe, or listens if it has none. It stays known after the end of t.
func (t *Task) ProbeAnswer() modelv1.ProbeAnswer { return t.Detail.GetProbeAnswer() }

// Readiness returns the last readiness that t has reported, or nil. It stays known after the end of t.
func (t *Task) Readiness() *modelv1.Readiness { return t.Detail.GetReadiness() }

// Available reports whether t is meant to run and gets connections, according to the last report of its node. It is false for nil.
func (t *Task) Available() bool {
	return t.HoldsReplica() && taskstate.Available(t.Observed, t.Readiness())
}

// Withdrawn reports whether t is meant to run, and keeps running although it fails its health check. It is false for nil.
func (t *Task) Withdrawn() bool {
	return t.HoldsReplica() && taskstate.Withdrawn(t.Observed, t.Readiness())
}

// Terminal reports whether t has ended.
func (t *Task) Terminal() bool { return taskstate.Terminal(t.Observed) }

// Held reports whether t is a successor that was never released, so that its container has never run.
func (t *Task) Held() bool { return t.Role == modelv1.TaskRole_TASK_ROLE_HELD }

// HoldsReplica reports whether t is meant to run, now or after its release, and has not ended. It is false for nil.
func (t *Task) HoldsReplica() bool {
	return t != nil && t.Desired <= taskstate.Running && !t.Terminal()
}

// InSlot returns the fields of t that concern its slot.
func (t *Task) InSlot() slot.Task {
	return slot.Task{
		ID: t.ID, Node: t.Node, Revision: t.Revision, Slot: t.Slot, Run: t.Run, CreatedIndex: t.CreatedIndex,
		Desired: t.Desired, Observed: t.Observed, Role: t.Role, Memory: t.Memory,
		CreatedAt: t.CreatedAt, DesiredAt: t.DesiredAt, ObservedAt: t.ObservedAt, RanAt: t.RanAt,
		HostLost: t.HostLost, Interrupted: t.Interrupted, Reason: t.Reason, RegistryUnreachable: t.Detail.GetRegistryUnreachable(),
		Readiness: t.Readiness(), OnLoopback: t.ProbeAnswer() == modelv1.ProbeAnswer_PROBE_ANSWER_LOOPBACK,
	}
}

// FallbackRevision returns the revision to which the slot of t can still return, or 0.
func (t *Task) FallbackRevision() uint64 {
	if t.RanAt != 0 || t.Desired > taskstate.Running || t.Terminal() && t.Observed != taskstate.Rejected {
		return 0
	}
	return t.Memory.GetFallbackRevision()
}

// HadContainer reports whether the container of t was created, so that its volumes can have data. A held task
// attaches no named volume.
func (t *Task) HadContainer() bool {
	created := t.Observed >= taskstate.Ready && t.Observed <= taskstate.Complete || t.Observed == taskstate.Failed || t.Status().ExitCode != nil
	return created && !t.Held()
}

// UnderWay reports whether t is placed but has not reached its desired state: its node
// has yet to report that t is prepared, runs or has ended.
func (t *Task) UnderWay() bool {
	return !t.Node.IsZero() && !t.Terminal() && (t.Desired > modelv1.TaskState_TASK_STATE_RUNNING || t.Observed < t.Desired)
}

// Proto returns t as a protobuf message. The store may share the status: do not change
// it.
func (t *Task) Proto() *modelv1.Task {
	return &modelv1.Task{
		Id: t.ID.Bytes(), Service: t.Service.Bytes(), Node: t.Node.Bytes(),
		Revision: t.Revision, Slot: t.Slot, Run: t.Run,
		CreatedIndex: t.CreatedIndex, DecidedIndex: t.DecidedIndex,
		Desired: t.Desired, Status: t.Status(),
		CreatedAt: t.CreatedAt, DesiredAt: t.DesiredAt, Reason: t.Reason,
		Attachments: attachmentsToProto(t.Attachments), Volumes: idsToProto(t.Volumes), ClusterVolumes: idsToProto(t.ClusterVolumes),
		Role: t.Role, Memory: t.Memory, RanAt: t.RanAt, HostLost: t.HostLost, Interrupted: t.Interrupted,
	}
}

// TaskFromProto converts p to a Task. Invalid ids become zero; apply refuses such a task
// earlier.
func TaskFromProto(p *modelv1.Task) *Task {
	t := &Task{
		ID: id.Of(p.GetId()), Service: id.Of(p.GetService()), Node: id.Of(p.GetNode()),
		Revision: p.GetRevision(), Slot: p.GetSlot(), Run: p.GetRun(),
		CreatedIndex: p.GetCreatedIndex(), DecidedIndex: p.GetDecidedIndex(),
		Desired: p.GetDesired(), CreatedAt: p.GetCreatedAt(), DesiredAt: p.GetDesiredAt(),
		Reason: p.GetReason(), Attachments: AttachmentsFromProto(p.GetAttachments()), Volumes: idsFromProto(p.GetVolumes()), ClusterVolumes: idsFromProto(p.GetClusterVolumes()),
		Role: p.GetRole(), Memory: p.GetMemory(), RanAt: p.GetRanAt(), HostLost: p.GetHostLost(), Interrupted: p.GetInterrupted(),
	}
	t.observe(p.GetStatus())
	return t
}

// LostToReboot reports whether t has ended because of a reboot of its host at the given log time. That is so if the
// task is older than the reboot, its end was reported after the reboot, and its exit code is unknown. The result is also
// true for a task that started only after the reboot and whose exit the agent missed. This is harmless: its successor is
// newer than the reboot.
func (t *Task) LostToReboot(rebootedAt int64) bool {
	return t.Observed == taskstate.Failed && t.Status().ExitCode == nil && t.CreatedAt < rebootedAt && t.ObservedAt >= rebootedAt
}

// EndedByReboot reports whether the last report that t runs is older than a reboot of its host. The process has then ended, even if
// the agent has not reported this yet.
func (t *Task) EndedByReboot(rebootedAt int64) bool {
	return t.Observed == taskstate.Running && t.ObservedAt < rebootedAt
}

// observe writes st into t, which must not be published yet. The store takes ownership of
// st.
func (t *Task) observe(st *modelv1.TaskStatus) {
	t.Observed, t.ObservedAt, t.AgentAt = st.GetState(), st.GetAt(), st.GetAgentAt()
	t.Detail = nil
	hasHealth := st.GetProbeAnswer() != 0 || st.GetReadiness() != nil
	if st.GetError() != "" || hasHealth || (st != nil && st.ExitCode != nil) {
		t.Detail = st
	}
}

func idsToProto(ids []id.ID) (out [][]byte) {
	for _, x := range ids {
		out = append(out, x.Bytes())
	}
	return out
}

func idsFromProto(all [][]byte) (out []id.ID) {
	for _, b := range all {
		out = append(out, id.Of(b))
	}
	return out
}

// taskProbes contains tasks for searches by id. Each report and each plan causes several searches, and a probe escapes to the heap.
var taskProbes = sync.Pool{New: func() any { return new(Task) }}

// task returns the task with an id.
func (s *state) task(x id.ID) (*Task, bool) {
	probe := taskProbes.Get().(*Task)
	defer taskProbes.Put(probe)
	probe.ID = x
	return s.tasks.get(probe)
}
