// Package placeholder replaces placeholders such as {{.Task.Slot}} in the template of a task, in names of volumes, and in
// secrets and configs. Agents run the result; managers and clients use it to validate a service and to show a task.
//
// Invariants: an expansion takes limited memory and time, and no error quotes a text that can contain a secret.
package placeholder

import (
	"strconv"

	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A Task holds the values that the placeholders in its template can use.
type Task struct {
	ID, Service, Node id.ID
	// Slot starts at 1; it is 0 for a task of a global service.
	Slot          uint64
	ServiceName   string
	ServiceLabels map[string]string
	NodeHostname  string
	// NodeOS and NodeArchitecture are the platform of the node. Empty means that of this host.
	NodeOS, NodeArchitecture string
	// Template is shared and must not be changed.
	Template *modelv1.TaskTemplate
}

// Name returns "service.slot.task", or "service.node.task" for a task without a slot.
// This is the task's name in logs and lists.
func (task Task) Name() string {
	place := task.Node.String()
	if task.Slot != 0 {
		place = strconv.FormatUint(task.Slot, 10)
	}
	return task.ServiceName + "." + place + "." + task.ID.String()
}
