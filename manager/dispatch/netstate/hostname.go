package netstate

import (
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/teamspec"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// resolvable matches the host names that nodes receive. Placeholders can give any bytes, also those that a message cannot have.
var resolvable = lazy.Regexp(`^[a-zA-Z0-9_-]+(\.[a-zA-Z0-9_-]+)*$`)

// hostnameOf returns the name under which the containers of its networks find a task, or "".
func hostnameOf(snap *store.Snapshot, t *store.Task, template *modelv1.TaskTemplate, node networkNode) string {
	if template.GetContainer().GetHostname() == "" || teamspec.WithholdsHostname(snap.WithheldNames(t.Service), template) {
		return ""
	}
	spec := snap.Service(t.Service).GetSpec()
	name := placeholder.Hostname(placeholder.Task{
		ID: t.ID, Service: t.Service, Node: t.Node, Slot: t.Slot, Template: template,
		ServiceName: spec.GetName(), ServiceLabels: spec.GetLabels(), NodeHostname: node.hostname, NodeOS: node.system, NodeArchitecture: node.architecture,
	})
	if !resolvable().MatchString(name) {
		return ""
	}
	return name
}

// hasDistinctTasks reports whether the tasks of a template can differ in their host names or volumes, as the members of a cluster do.
func hasDistinctTasks(template *modelv1.TaskTemplate) bool {
	isOwnVolume := func(m *modelv1.Mount) bool { return strings.Contains(m.GetSource(), "{{") }
	return strings.Contains(template.GetContainer().GetHostname(), "{{") || slices.ContainsFunc(template.GetContainer().GetMounts(), isOwnVolume)
}

// hasHostnamePlaceholders reports whether a change of a service can change the host names of its tasks.
func hasHostnamePlaceholders(snap *store.Snapshot, service id.ID) bool {
	for r := range snap.Revisions(service) {
		if strings.Contains(r.GetTemplate().GetContainer().GetHostname(), "{{") {
			return true
		}
	}
	return false
}
