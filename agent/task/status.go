package task

import (
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/invariant"
	"github.com/skep-project/skep/internal/taskstate"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// statusOf returns the status of a task that reaches tr.State at now, by the agent's
// clock.
func statusOf(tr Transition, now time.Time) *modelv1.TaskStatus {
	s := &modelv1.TaskStatus{State: tr.State, AgentAt: now.UnixNano(), Error: sanitizeError(tr.Error), RegistryUnreachable: tr.RegistryUnreachable}
	if tr.Exit != nil {
		s.ExitCode = proto.Int32(tr.Exit.Code)
		if !tr.Exit.At.IsZero() {
			s.AgentAt = tr.Exit.At.UnixNano()
		}
	}
	return s
}

// maxErrorBytes limits the length of an error that is sent to the managers, in bytes.
const maxErrorBytes = 1 << 10

// sanitizeError returns a runtime's error in a form that can be sent: valid UTF-8 of limited
// length.
func sanitizeError(err string) string {
	if len(err) > maxErrorBytes {
		err = err[:maxErrorBytes] + " …"
	}
	return strings.ToValidUTF8(err, "�")
}

// advance returns next as the successor of status. It panics if the state would move
// back.
func advance(status, next *modelv1.TaskStatus) *modelv1.TaskStatus {
	invariant.Check(next.GetState() > status.GetState() && !taskstate.Terminal(status.GetState()),
		"a task's state must move forward: from %s to %s", taskstate.Name(status.GetState()), taskstate.Name(next.GetState()))
	return next
}

// Adopt returns the status of a task whose container an agent found after its start.
// status is the journaled status and may be nil. A container that was ever started is
// RUNNING until Wait returns its exit, unless it waits for its first successful health check.
func Adopt(status *modelv1.TaskStatus, found exec.Container, now time.Time) *modelv1.TaskStatus {
	if !found.Started || found.AwaitsHealth || status.GetState() >= taskstate.Running {
		return status
	}
	return statusOf(Transition{State: taskstate.Running}, now)
}
