package clusterspec

import modelv1 "github.com/skep-project/skep/proto/skep/model/v1"

// DiscoveredTemplate returns what the role discovery may see of a template, at a manager and at a worker. It lists the
// visible fields, so a new field is hidden.
func DiscoveredTemplate(t *modelv1.TaskTemplate) *modelv1.TaskTemplate {
	if t == nil {
		return nil
	}
	return &modelv1.TaskTemplate{
		Container: &modelv1.ContainerSpec{Image: t.GetContainer().GetImage(), Labels: t.GetContainer().GetLabels(), Health: checkType(t.GetContainer().GetHealth())},
		Networks:  t.GetNetworks(), HostPorts: t.GetHostPorts(),
		Defaults: t.GetDefaults(), // without it, clients would show the restrictions of version 0
	}
}

// checkType returns a health check without its command, port and path. The type shows whether the state of a task is also its health.
func checkType(h *modelv1.HealthCheck) *modelv1.HealthCheck {
	if h.GetProbe() != nil {
		return &modelv1.HealthCheck{Probe: &modelv1.HealthProbe{}}
	}
	if len(h.GetTest()) == 0 {
		return nil
	}
	return &modelv1.HealthCheck{Test: []string{h.GetTest()[0]}}
}
