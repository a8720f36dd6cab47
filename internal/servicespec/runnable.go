package servicespec

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/placeholder"
	"github.com/skep-project/skep/internal/volumespec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// validateRunnable returns the reasons for which no node of this version could run the
// template; none if a node could. With it a manager can refuse a service at once, instead
// of rejecting each of its tasks. service provides the name and the labels for
// placeholders.
func validateRunnable(t *modelv1.TaskTemplate, service *modelv1.ServiceSpec) []error {
	c := t.GetContainer()
	var all []error
	name := cmp.Or(service.GetName(), "service") // the managers choose a name later
	one := placeholder.Task{Template: t, ServiceName: name, NodeHostname: "node", ServiceLabels: service.GetLabels(), Slot: 1}
	example, err := placeholder.Expand(one)
	if err != nil {
		all = append(all, err)
	}
	all = append(all, validateVolumePlaceholders(one, example, service)...)
	for _, m := range example.GetContainer().GetMounts() {
		if err := validateVolumeMount(m); err != nil {
			all = append(all, fmt.Errorf("mount at %s: %w", m.GetTarget(), err))
		}
	}
	if err := validateClusterNames(t, name, service); err != nil {
		all = append(all, err)
	}
	all = append(all, containerspec.ValidateDevices(c.GetDevices())...)
	pinned, err := placeholder.PinnedVolumes(t, &modelv1.Service{Spec: &modelv1.ServiceSpec{Name: name, Labels: service.GetLabels()}}, 1)
	if err != nil {
		all = append(all, err)
	}
	if len(pinned) > 0 && (service.GetGlobal() != nil || service.GetGlobalJob() != nil) {
		all = append(all, errors.New("a global service cannot have a pinned volume, because it has a task on each node; omit volume-opt=pin=true"))
	}
	for _, name := range slices.Sorted(maps.Keys(c.GetSysctls())) {
		if containerspec.IsNetworkSysctl(name) && len(t.GetNetworks()) == 0 {
			all = append(all, fmt.Errorf("sysctl %s: a service on its hosts' network may not change the settings of that network", name))
		}
	}
	return all
}

func validateVolumeMount(m *modelv1.Mount) error {
	switch m.GetType() {
	case modelv1.MountType_MOUNT_TYPE_VOLUME:
		return volumespec.ValidateMount(m)
	case modelv1.MountType_MOUNT_TYPE_CLUSTER:
		return volumespec.ValidateClusterMount(m)
	}
	return nil
}
