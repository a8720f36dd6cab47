package stack

import (
	"slices"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/stack/stackspec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// prunedServices removes the services that the files no longer have. A removal cannot be undone, so it waits for the success of
// the deployment, unless the service is in the way.
func (d *deployment) prunedServices() (actions []action) {
	for _, name := range d.leftServices() {
		left := d.have.services[name]
		request := &controlv1.RemoveServiceRequest{Ref: formatter.ID(left.GetService().GetId())}
		isInTheWay := slices.ContainsFunc(d.Services, func(s stackspec.Service) bool { return d.takesPort(s, left) || d.takesVolume(s, left) })
		actions = append(actions, action{
			step: removeServices(d.api, []*controlv1.ServiceView{left})[0], sign: "-", object: "service " + name, afterSuccess: !isInTheWay,
			path: stackspec.Path{"services"}, change: &controlv1.TrialChange{Request: &controlv1.TrialChange_RemoveService{RemoveService: request}},
		})
	}
	return actions
}

// takesPort reports whether s gets a port that another service publishes, or publishes it in another way.
func (d *deployment) takesPort(s stackspec.Service, from *controlv1.ServiceView) (takes bool) {
	wanted := make(map[port]bool)
	publishedPorts(s.Spec, s.Template, func(p port, _ publisher) { wanted[p] = true })
	publishedPorts(from.GetService().GetSpec(), from.GetTemplate(), func(p port, _ publisher) { takes = takes || wanted[p] })
	return takes && d.changesPorts(s)
}

// takesVolume reports whether s gets a volume that another service has, or begins to write to it.
func (d *deployment) takesVolume(s stackspec.Service, from *controlv1.ServiceView) bool {
	had := d.have.services[serviceName(s)].GetTemplate().GetContainer().GetMounts()
	return slices.ContainsFunc(s.Template.GetContainer().GetMounts(), func(m *modelv1.Mount) bool {
		isVolume := m.GetType() != modelv1.MountType_MOUNT_TYPE_BIND && m.GetSource() != ""
		isSame := func(o *modelv1.Mount) bool { return o.GetType() == m.GetType() && o.GetSource() == m.GetSource() }
		isKept := slices.ContainsFunc(had, func(o *modelv1.Mount) bool { return isSame(o) && o.GetReadOnly() == m.GetReadOnly() })
		return isVolume && !isKept && slices.ContainsFunc(from.GetTemplate().GetContainer().GetMounts(), isSame)
	})
}
