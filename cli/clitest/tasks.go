package clitest

import (
	"slices"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// StepTime is the time that a node takes for each step of a task, in virtual time. A program that ends does so after ten steps.
const StepTime = 100 * time.Millisecond

// stepTasks reports the next state of each task on a ready node.
func (s *Swarm) stepTasks() {
	snap := s.Snapshot()
	for t := range snap.Tasks() {
		if t.Terminal() || !isReady(snap, t.Node) {
			continue
		}
		status := s.nextStatus(snap, t)
		if status == nil {
			continue
		}
		// The node or the task may have been deleted since.
		if len(t.Volumes) > 0 {
			_ = s.Raft.Do(s.observation(t.Node[15], snap.Node(t.Node).GetStatus()))
		}
		_ = s.Raft.Do(&logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{Task: t.ID.Bytes(), Node: t.Node.Bytes(), Status: status}}})
	}
}

func isReady(snap *store.Snapshot, node id.ID) bool {
	return snap.Node(node).GetStatus().GetState() == modelv1.NodeState_NODE_STATE_READY
}

// nextStatus returns what the node of t reports now, or nil. The arguments of a task are its program:
//
//	missing    its image does not exist
//	rejected   the runtime cannot start it
//	hang       it never becomes healthy
//	loopback   it listens only on loopback
//	init       it listens only on loopback for 20 seconds, and then on all addresses
//	sick       it fails its health check after a second, and keeps running
//	complete   it exits with 0 after a second
//	crash      it exits with 1 after a second
//	stubborn   it ignores the signal to stop for an hour
//
// With "-on-3", a program does that only on dev03, and with "-later" only after an update. Each other program runs until it is stopped.
func (s *Swarm) nextStatus(snap *store.Snapshot, t *store.Task) *modelv1.TaskStatus {
	container := snap.Revision(t.Service, t.Revision).GetTemplate().GetContainer()
	has := func(word string) bool { return slices.Contains(container.GetArgs(), word) }
	does := func(word string) bool {
		return has(word) || has(word+"-on-3") && t.Node[15] == 3 || has(word+"-later") && t.Revision > 1
	}
	switch {
	case t.Desired > taskstate.Running && does("stubborn") && t.Observed == taskstate.Running && snap.Now().UnixNano()-t.DesiredAt < int64(time.Hour):
	case t.Desired > taskstate.Running:
		return &modelv1.TaskStatus{State: taskstate.Shutdown}
	case does("missing"):
		return &modelv1.TaskStatus{State: taskstate.Rejected, Error: phrase.MissingImage(container.GetImage(), "docker.io").Error()}
	case t.Observed < taskstate.Ready:
		return &modelv1.TaskStatus{State: taskstate.Ready}
	case t.Desired == taskstate.Ready:
	case does("rejected"):
		return &modelv1.TaskStatus{State: taskstate.Rejected, Error: "the runtime cannot start the container"}
	case t.Observed == taskstate.Ready:
		return &modelv1.TaskStatus{State: taskstate.Starting}
	case does("hang"):
	case t.Observed == taskstate.Starting && (does("loopback") || does("init")):
		return &modelv1.TaskStatus{State: taskstate.Running, ProbeAnswer: modelv1.ProbeAnswer_PROBE_ANSWER_LOOPBACK}
	case t.Observed == taskstate.Starting:
		return &modelv1.TaskStatus{State: taskstate.Running}
	case snap.Now().UnixNano()-t.RanAt < int64(10*s.stepTime):
	case does("init") && t.ProbeAnswer() == modelv1.ProbeAnswer_PROBE_ANSWER_LOOPBACK && snap.Now().UnixNano()-t.RanAt >= int64(20*time.Second):
		return &modelv1.TaskStatus{State: taskstate.Running, ProbeAnswer: modelv1.ProbeAnswer_PROBE_ANSWER_ADDRESS}
	case does("sick") && t.Readiness() == nil:
		return &modelv1.TaskStatus{State: taskstate.Running, Readiness: &modelv1.Readiness{Sequence: 1, Withdrawn: true, Reason: "unhealthy: lags"}}
	case does("complete"):
		return &modelv1.TaskStatus{State: taskstate.Complete, ExitCode: new(int32(0))}
	case does("crash"):
		return &modelv1.TaskStatus{State: taskstate.Failed, Error: phrase.NonZeroExit(1), ExitCode: new(int32(1))}
	}
	return nil
}
