package orchestrate

import (
	"time"

	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Situation is the complete input of Plan. Its functions must be pure.
type Situation struct {
	Service *modelv1.Service
	// Tasks are all tasks of the service, in any order. Plan sorts and annotates them in place.
	Tasks []Task
	// Nodes are all members of the cluster.
	Nodes map[id.ID]Node
	// ViolatedConstraint returns why a task of the revision must not be on the node, or "" if it may
	// be. Nil allows every task on every node.
	ViolatedConstraint func(revision uint64, node id.ID) string
	// ExcludesAnew reports whether the target revision adds a constraint to the given one that keeps its tasks from
	// the node. Plan calls it only for a global service. Nil excludes no node.
	ExcludesAnew func(revision uint64, node id.ID) bool
	// Refusal returns why the node gets no new task of the revision now, although it keeps the tasks that it has, or "".
	// ownRoom is false if the task can use the room of its predecessor. Plan
	// calls it only for a global service, because package schedule chooses the nodes of the others. Nil refuses nothing.
	Refusal func(revision uint64, node id.ID, ownRoom bool) string
	// Accepts reports whether the node accepts a new task of the revision now. Plan calls it only for the
	// next node of a task that moves. Nil accepts every task.
	Accepts func(revision uint64, node id.ID) bool
	// Prospect returns whether the next task of a slot finds a node with the revision. task has the slot, and has ended or must
	// leave its node. Nil means that each does.
	Prospect func(task id.ID, revision uint64) Prospect
	// Replaceable reports whether most nodes are healthy, and one of them takes the next task in the slot of a stuck task now.
	// Nil means that it is so.
	Replaceable func(task id.ID) bool
	// WritesSameVolume reports whether a task writes a volume that its successor would write too. The two must not overlap.
	// Its handover is then stop-first. Nil means no.
	WritesSameVolume func(task id.ID) bool
	// MayOverlap reports whether a task and its successor can run at the same time, although the update policy does not ask for
	// that. Plan calls it only for the last available task. Nil means no.
	MayOverlap func(task id.ID) bool
	// Heard reports whether the node has sent a heartbeat since the plans began to ask for the stop of the task. Nil means yes.
	Heard func(node, stopOf id.ID) bool
	// Leaving returns the best prospect among the tasks of all services that must leave the node and have not ended, or
	// NoTask. Global services do not count, and a task of a job counts as NoRoom. Nil means NoTask.
	Leaving func(node id.ID) Prospect
	// Zones returns the values of the node for the spread preferences of the target revision. Nil means that it has none.
	Zones func(node id.ID) []string
	// PinsAnew reports whether the target revision pins a volume that the given one does not. Nil means that it pins none.
	PinsAnew func(revision uint64) bool
	// TrustsProof is true if the steps of updates and drains do not wait for the monitoring time once the revision is proven.
	TrustsProof bool
	// SlotsHaveData is true if each slot has a volume of its own.
	SlotsHaveData bool
	// OutlastsLoss is true if a running task stays while its node is Down. The mounts of a CSI driver can end with its task.
	OutlastsLoss bool
	// OfTeam is true if a team owns the service. The minimum of available tasks then yields as on a node that is Forced.
	OfTeam bool
	// BacksUp is true if the last run of the job mounts snapshots, so that its completion counts as a backup.
	BacksUp bool
	// Holds is true if plans hold successors. It is false in a preview, where stop-first stops a task before its successor exists.
	Holds bool
	// AwaitsLeases is true if no container of the exclusive service can start, because unknown ones may run.
	AwaitsLeases bool
	// RestoredIndex is the index of the log entry at which the swarm was last restored, or 0.
	RestoredIndex uint64
	// KeptRuns is the cluster setting for the number of ended runs of a job that are kept.
	// Zero means the default; a negative value keeps as many as possible.
	KeptRuns int
	// Now is log time or later.
	Now time.Time
	// Clock is the leader's clock, which schedules follow. Log time can be days ahead of it after a wrong clock
	// was set right. Zero means Now.
	Clock time.Time
	// MeantToServe is true if the target revision has a port or a health check.
	MeantToServe bool
	// WatchesListeners is true if the target revision has a published TCP port and no probe. A task with a probe fails its check instead.
	WatchesListeners bool
}

// A Node is the state of one member of the cluster.
type Node struct {
	ID           id.ID
	Name         string
	State        modelv1.NodeState
	Availability modelv1.Availability
	// Condition describes why the node gets no new tasks, for example "has a full disk".
	// Empty means that it has no condition.
	Condition string
	// Sickness describes in the same way why the node cannot observe, start or stop tasks.
	Sickness string
	// JoinedAt is the log time at which the node joined, in Unix nanoseconds.
	JoinedAt int64
	// LeaveBy is the log time until which a running task that must leave the node waits for its successor. The largest
	// value means for ever.
	LeaveBy int64
	// Forced is true if the tasks that must leave the node do so even if that takes their service below its minimum of available tasks.
	Forced bool
	// ShutsDown is true if the host has announced that it stops its tasks.
	ShutsDown bool
}

func (n Node) ready() bool   { return n.State == modelv1.NodeState_NODE_STATE_READY }
func (n Node) down() bool    { return n.State == modelv1.NodeState_NODE_STATE_DOWN }
func (n Node) paused() bool  { return n.Availability == modelv1.Availability_AVAILABILITY_PAUSE }
func (n Node) drained() bool { return n.Availability == modelv1.Availability_AVAILABILITY_DRAIN }

// A Prospect states whether a task that must leave its node finds another one. A greater one is better.
type Prospect uint8

// The prospects.
const (
	NoTask  Prospect = iota
	NoNode           // no other node can ever take the task, for example because of its constraints or a pinned volume
	NoRoom           // no other node takes the task now
	HasNode          // another node takes the task now
)
