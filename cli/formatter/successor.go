package formatter

import (
	"cmp"
	"strings"

	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// IsSuccessor reports whether t was created beside the task that has its slot, and has not taken over.
func IsSuccessor(t *modelv1.Task) bool {
	return t.GetRole() == modelv1.TaskRole_TASK_ROLE_HELD || t.GetRole() == modelv1.TaskRole_TASK_ROLE_OVERLAPPING
}

// BlockedTasks returns a sentence for each task that the minimum of its service keeps on a node that the task must leave.
func BlockedTasks(tasks []*controlv1.TaskView) (sentences []string) {
	for _, v := range tasks {
		if v.GetBlocked() != "" {
			sentences = append(sentences, TaskName(v)+" keeps running, because "+v.GetBlocked())
		}
	}
	return sentences
}

// SuccessorStep returns how far a successor is, to follow the name of its slot: "dev01 prepares its successor".
func SuccessorStep(v *controlv1.TaskView) string {
	t, node := v.GetTask(), cmp.Or(v.GetNodeName(), ShortID(v.GetTask().GetNode()))
	switch state := t.GetStatus().GetState(); {
	case taskstate.Terminal(state):
		return "its successor failed on " + node + ": " + strings.Join(strings.Fields(cmp.Or(t.GetStatus().GetError(), taskstate.Name(state))), " ")
	case len(t.GetNode()) == 0:
		return "its successor waits: " + cmp.Or(t.GetReason(), "it has no node yet")
	case v.GetUnknownSince() != 0:
		return "no contact with " + node + ", which has its successor"
	case taskstate.IsWithdrawn(t.GetStatus()):
		return "its successor is withdrawn on " + node + ": " + t.GetStatus().GetReadiness().GetReason()
	case state < taskstate.Ready:
		return node + " prepares its successor"
	case t.GetDesired() == taskstate.Ready:
		return node + " has prepared its successor"
	}
	return node + " starts its successor"
}
