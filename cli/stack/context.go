package stack

import (
	"maps"
	"slices"

	"github.com/skep-project/skep/cli/stack/stackspec"
	"github.com/skep-project/skep/internal/natural"
	"github.com/skep-project/skep/internal/servicespec"
	"github.com/skep-project/skep/internal/volumespec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// leftServices returns the names of the services of the stack that the files no longer have.
func (d *deployment) leftServices() []string {
	left := maps.Clone(d.have.services)
	for _, s := range d.Services {
		delete(left, s.Spec.GetName())
	}
	for _, name := range d.Inactive {
		delete(left, name)
	}
	return slices.SortedFunc(maps.Keys(left), natural.Compare)
}

// contextOf returns what the managers must know about the other services to decide about the volumes of s, or nil if s has none.
func (d *deployment) contextOf(s stackspec.Service) *controlv1.StackContext {
	if !volumespec.HasNamedVolumes(s.Template) {
		return nil
	}
	stack := &controlv1.StackContext{LeftServices: d.leftServices()}
	for _, other := range d.sharersOf(s)[1:] {
		spec, t := other.Spec, other.Template
		planned := &modelv1.ServiceSpec{Name: spec.GetName(), Labels: spec.GetLabels(), Mode: spec.GetMode(), Schedule: spec.GetSchedule()}
		if old := d.have.services[spec.GetName()]; old != nil && other.DefaultReplicas && spec.GetReplicated() != nil {
			planned.Mode = old.GetService().GetSpec().GetMode()
		}
		stack.Services = append(stack.Services, &controlv1.PlannedService{Spec: planned, Template: &modelv1.TaskTemplate{
			Container: &modelv1.ContainerSpec{Mounts: t.GetContainer().GetMounts(), Devices: t.GetContainer().GetDevices()},
			Placement: t.GetPlacement(), Reservations: t.GetReservations(), HostPorts: t.GetHostPorts(),
		}})
	}
	return stack
}

// sharersOf returns s, and then the services that may share a volume with s or with one another.
func (d *deployment) sharersOf(s stackspec.Service) []stackspec.Service {
	found, seen := []stackspec.Service{s}, map[string]bool{s.Spec.GetName(): true}
	for i := 0; i < len(found); i++ {
		for _, other := range d.Services {
			if name := other.Spec.GetName(); !seen[name] && mayShareVolume(found[i].Template, other.Template) {
				found, seen[name] = append(found, other), true
			}
		}
	}
	return found
}

// mayShareVolume reports whether two templates can name the same volume. It does not expand placeholders.
func mayShareVolume(a, b *modelv1.TaskTemplate) bool {
	for _, x := range a.GetContainer().GetMounts() {
		for _, y := range b.GetContainer().GetMounts() {
			mayMatch := x.GetSource() == y.GetSource() || servicespec.HasPlaceholders(x.GetSource()+y.GetSource())
			if mayMatch && volumespec.IsNamedVolume(x) && volumespec.IsNamedVolume(y) {
				return true
			}
		}
	}
	return false
}
