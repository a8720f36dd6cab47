package slot

import (
	"math"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Task contains the fields of a task that concern its slot. Times are Unix nanoseconds of
// log time.
type Task struct {
	ID, Node id.ID
	Revision uint64
	Slot     uint64
	// Run is the number of the job's run that the task belongs to.
	Run          uint64
	CreatedIndex uint64
	Desired      taskstate.State
	Observed     taskstate.State
	CreatedAt    int64
	DesiredAt    int64
	ObservedAt   int64
	// RanAt is the time at which the task began to run, or 0.
	RanAt  int64
	Memory *modelv1.SlotMemory
	// Readiness is the last one that the task has reported, also after its end. It can be nil.
	Readiness *modelv1.Readiness
	// OnLoopback is true if the task has reported that its probed port, or without a probe a published one, answers only on loopback.
	OnLoopback bool
	// Reason is that of the last change of Desired that had one, or why the task waits for a node.
	Reason string
	// Role is UNSPECIFIED for a task from below feature level 4. Read then infers role and memory.
	Role modelv1.TaskRole
	// HostLost is true if the task ended because its host rebooted. This does not count
	// as a failure, and the successor starts without a restart delay.
	HostLost bool
	// Interrupted is true if planned work has stopped this task or one before it, and no task has served in the slot since.
	Interrupted bool
	// MayRun is true for a task of an exclusive service that has not ended, until the leases of its node have.
	MayRun bool
	// Unpinned is true if the task must not start on its node, because the pin that it was placed for has ended.
	Unpinned bool
	// Kept is true if the node is Down, and the task can continue when it returns. Movable is true if another node may take the slot
	// of such a task, because it is neither pinned nor global.
	Kept, Movable bool
	// SilentSince is the time of the last heartbeat of the node, if the node is Unknown and a successor may be prepared for its loss.
	// Otherwise it is 0.
	SilentSince int64
	// Displaced is true if another node gets a cluster volume of the task that only one node can have.
	Displaced bool
	// RegistryUnreachable is true if that is why the task was rejected. It then uses no restart attempt.
	RegistryUnreachable bool
	// Unresponsive is true if the node cannot observe, start or stop the task, and Stuck if that has lasted too long.
	// ProgramEnded is true if the node knows that no process of such a task is left.
	Unresponsive, Stuck, ProgramEnded bool
	// Stranded is true if the task should leave its node, because the other nodes cannot reach it there. The node still controls it.
	Stranded bool
	// BetweenCrashes is true if the task runs, but only as the latest attempt of a crash loop.
	BetweenCrashes bool
	// WritesData is true if a second task beside this one could damage data. It is set only on a node with a fault.
	WritesData bool

	// Read sets the following fields.

	// Inferred is true if the store has no role and no memory.
	Inferred bool
	Class    Class
	// StopReason is why the task is lost or evicted, or must leave its node. It is empty for the others.
	StopReason string
}

// Class is what a task is worth to its slot. A plan shuts a task down by changing its class to Evicted.
type Class uint8

// The classes.
const (
	Dead     Class = iota // ended, or will never be placed
	Lost                  // its node is Down or removed, or it is stuck there
	Stopping              // desired state is past RUNNING, not ended yet
	Evicted               // must shut down: its node drains or does not satisfy the constraints
	Live                  // should run, and is on a usable node or not placed yet
)

// Wanted reports whether no plan has shut t down. A task that ended by itself is wanted until it is replaced.
func (t *Task) Wanted() bool { return t.Desired <= taskstate.Running }

// Ended reports whether t has a final state.
func (t *Task) Ended() bool { return taskstate.Terminal(t.Observed) }

// Held reports whether t is a successor that its node prepares without starting it.
func (t *Task) Held() bool { return t.Role == modelv1.TaskRole_TASK_ROLE_HELD }

// Live reports whether t has that class. It is false for nil, as are Placed, Runs, Available, Withdrawn, Leaves and EndedByItself.
func (t *Task) Live() bool { return t != nil && t.Class == Live }

// Placed reports whether t is live and has a node.
func (t *Task) Placed() bool { return t.Live() && !t.Node.IsZero() }

// Runs reports whether t is live and was last seen running.
func (t *Task) Runs() bool { return t.Live() && t.Observed == taskstate.Running && !t.ProgramEnded }

// Available reports whether t runs and gets connections.
func (t *Task) Available() bool { return t.Runs() && taskstate.Available(t.Observed, t.Readiness) }

// Withdrawn reports whether t is live, and keeps running although it fails its health check.
func (t *Task) Withdrawn() bool {
	return t.Live() && taskstate.Withdrawn(t.Observed, t.Readiness) && !t.ProgramEnded
}

// LoopbackGrace is the time from its start for which a task without a probe may listen only on loopback, as some images do while they initialize.
const LoopbackGrace = 30 * time.Second

// FailsCheck reports whether t is withdrawn, or was when a manager asked it to stop.
func (t *Task) FailsCheck() bool {
	return t.Readiness.GetWithdrawn() && (t.Wanted() || t.Readiness.GetAt() <= t.DesiredAt)
}

// Leaves reports whether t runs until it has a successor on another node.
func (t *Task) Leaves() bool { return t.Live() && t.StopReason != "" }

// EndedByItself reports whether t ended before a manager asked it to stop. The state SHUTDOWN
// proves such a request, also if package dispatch made it because the container must never
// run again. Log time can stand still, so both times can be equal.
func (t *Task) EndedByItself() bool {
	if t == nil || !t.Ended() || t.Observed == taskstate.Orphaned || t.Observed == taskstate.Shutdown || t.HostLost {
		return false
	}
	return t.Wanted() || t.ObservedAt <= t.DesiredAt
}

// NeverStarted reports whether the program of t has certainly not run: t was rejected, is held or has no node.
func (t *Task) NeverStarted() bool {
	return t.RanAt == 0 && (t.Observed == taskstate.Rejected || t.Held() || t.Node.IsZero())
}

// Until returns the time at which t ended or was shut down, or the largest one.
func (t *Task) Until() int64 {
	at := int64(math.MaxInt64)
	if t.Ended() {
		at = t.ObservedAt
	}
	if !t.Wanted() {
		at = min(at, t.DesiredAt)
	}
	return at
}

// outlasts reports whether t was shut down after the newer task o, or not at all although o was. That is so if t has waited as a
// successor while o was the incumbent.
func (t *Task) outlasts(o *Task) bool {
	return !o.Wanted() && (t.Wanted() || t.DesiredAt > o.DesiredAt)
}
