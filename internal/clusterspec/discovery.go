package clusterspec

import modelv1 "github.com/skep-project/skep/proto/skep/model/v1"

// DiscoveredTemplate returns what the role discovery may see of a template, at a manager and at a worker. It lists the
// visible fields, so a new field is hidden.
func DiscoveredTemplate(t *modelv1.TaskTemplate) *modelv1.TaskTemplate {
	if t == nil {
		return nil
	}
	return &modelv1.TaskTemplate{
		Container: &modelv1.ContainerSpec{Image: t.GetContainer().GetImage(), Labels: t.GetContainer().GetLabels()},
		Networks:  t.GetNetworks(), HostPorts: t.GetHostPorts(),
		Defaults: t.GetDefaults(), // without it, clients would show the restrictions of version 0
	}
}
