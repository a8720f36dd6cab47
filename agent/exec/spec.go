package exec

import (
	"context"
	"strconv"
	"time"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/sealed"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// DefaultStopGrace is the time that a container gets to stop if its template is unknown
// or sets none.
const DefaultStopGrace = 10 * time.Second

// A Spec holds everything that a runtime needs to run one task.
type Spec struct {
	Cluster id.ID
	Node    id.ID
	Task    id.ID
	Service id.ID
	// Slot starts at 1; it is 0 for a task of a global service.
	Slot     uint64
	Revision uint64
	// CreatedIndex is the index of the log entry that created the task.
	CreatedIndex  uint64
	ServiceName   string
	NodeHostname  string
	ServiceLabels map[string]string
	// NodeOS and NodeArchitecture are the platform of the node. Empty means that of this host.
	NodeOS, NodeArchitecture string
	// Exclusive means that at most one container of the slot may run. The runtime uses its [Guards] for it.
	Exclusive bool
	// OneOff is set for the task of a one-off job. If it is interactive, the container only waits for [ProcessSpec.TaskCommand].
	OneOff *modelv1.OneOff
	// Template is shared and must not be changed. It is nil for a container whose
	// assignment is unknown.
	Template *modelv1.TaskTemplate
	// RegistryAuth is the secret login for the registry of the template's image. It is
	// shared and must not be changed; nil if there is none.
	RegistryAuth *modelv1.RegistryAuth
	// UnpacksEarly is the value of [WithEarlyUnpack] for the pull of the image.
	UnpacksEarly bool
	// Pins has the pinned volumes of the task, by name.
	Pins map[string]Pin
	// ClusterVolumes has the ids of the cluster volumes of the task, by name.
	ClusterVolumes map[string]id.ID
	// CSI has the directories of those volumes. Without it, the runtime rejects their tasks and those of plugins.
	CSI CSIDirs
	// Team returns the team of the task as in its newest assignment, or nil. The result is shared and must not be changed.
	// Team is nil if the assignment is unknown.
	Team func() *modelv1.TeamSpec
	// MinStopGrace returns the grace period that the newest assignment of the task asks for, or 0. It may be nil.
	MinStopGrace func() time.Duration
	// ReadFile returns the data of a secret or config in the template, by id. It waits until a
	// manager has sent the data. Only the preparation and the start of a container may call it, and the data must
	// not reach a disk. It is nil if the template is unknown.
	ReadFile func(ctx context.Context, file id.ID) (sealed.Secret, error)
	// History returns the id of the swarm's history that the node follows. It may be nil.
	History func() id.ID
	// Assigned returns the spec of any task that is assigned to this node. It may be nil.
	Assigned func(task id.ID) (Spec, bool)
}

// Other returns the spec of another task of this node. It has no template if the assignment is unknown.
func (s Spec) Other(task id.ID) Spec {
	if s.Assigned != nil {
		if other, ok := s.Assigned(task); ok {
			return other
		}
	}
	return Spec{Cluster: s.Cluster, Node: s.Node, Task: task}
}

// Placeholders returns the values of the task that placeholders can use.
func (s Spec) Placeholders() placeholder.Task {
	return placeholder.Task{
		ID: s.Task, Service: s.Service, Node: s.Node, Slot: s.Slot, Template: s.Template, ServiceName: s.ServiceName, ServiceLabels: s.ServiceLabels,
		NodeHostname: s.NodeHostname, NodeOS: s.NodeOS, NodeArchitecture: s.NodeArchitecture,
	}
}

// HasTeam reports whether the task belongs to a team now.
func (s Spec) HasTeam() bool { return s.Team != nil && s.Team() != nil }

// TeamName returns the name of the task's team, or "".
func (s Spec) TeamName() string {
	if s.Team == nil {
		return ""
	}
	return s.Team().GetName()
}

// Name returns the task's name in logs and lists.
func (s Spec) Name() string { return s.Placeholders().Name() }

// StopGrace returns the time between the stop signal and the kill.
func (s Spec) StopGrace() time.Duration {
	grace := time.Duration(s.Template.GetContainer().GetStopGracePeriod())
	if grace <= 0 {
		grace = DefaultStopGrace
	}
	if s.MinStopGrace != nil {
		grace = max(grace, s.MinStopGrace())
	}
	return grace
}

// Labels returns the labels by which the agent finds the task's container.
func (s Spec) Labels() map[string]string {
	return map[string]string{
		LabelCluster: s.Cluster.String(),
		LabelNode:    s.Node.String(),
		LabelTask:    s.Task.String(),
		LabelService: s.Service.String(),
		LabelIndex:   strconv.FormatUint(s.CreatedIndex, 10),
	}
}
