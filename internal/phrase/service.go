package phrase

import (
	"fmt"
	"strings"
)

// These labels begin the status message of an update that has failed. The detail is the cause.
const (
	UpdatePaused     Label = "update paused"
	UpdateRolledBack Label = "update rolled back"
	RollbackPaused   Label = "rollback paused"
)

// LimitDoesNotWork is part of a warning about an update whose new clients of a port are not in effect. A command that waits for the
// update then fails.
const LimitDoesNotWork Label = "the new limit does not work yet"

// LimitFaults returns the details of the warnings with [LimitDoesNotWork] as one text, or "".
func LimitFaults(warnings []string) string {
	var details []string
	for _, warning := range warnings {
		if _, detail, found := strings.Cut(warning, LimitDoesNotWork.With("")); found {
			details = append(details, detail)
		}
	}
	return strings.Join(details, "; ")
}

const tasksMoved = " tasks moved"

// TasksMoved returns the status message after moves of which none has failed.
func TasksMoved(moved, total int) string { return fmt.Sprintf("%d of %d%s", moved, total, tasksMoved) }

// MovesFailed returns the status message after moves of which at least one has failed.
func MovesFailed(moved, total int, cause string) string {
	return TasksMoved(moved, total) + ": " + cause
}

// IsMovesFailed reports whether message is a result of [MovesFailed].
func IsMovesFailed(message string) bool { return strings.Contains(message, tasksMoved+": ") }

// TasksNotMoved returns the status message for moves that were paused with the given message.
func TasksNotMoved(paused string) string {
	return strings.Replace(paused, string(UpdatePaused), "tasks not moved", 1)
}

// NoNewTask returns the refusal of a global service. first is the first of the refusing nodes, and nodes is their number.
func NoNewTask(first string, nodes int, cause string) string {
	if nodes > 1 {
		return first + " and other nodes get no new task: " + cause
	}
	return first + " gets no new task: " + cause
}

// IsNoNewTaskOn reports whether node is the first node in a result of [NoNewTask].
func IsNoNewTaskOn(refusal, node string) bool { return strings.HasPrefix(refusal, node+" ") }
