package deployments

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/portspec"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A knownPort is a port that a service of the stack has, or has had.
type knownPort struct {
	*modelv1.PublishedPort
	service string
	// isOutdated is true for the port in the settings of a deployment. Another command can have limited the port since.
	isOutdated bool
}

func knownPorts(service string, ports []*modelv1.PublishedPort) (all []knownPort) {
	for _, p := range ports {
		all = append(all, knownPort{PublishedPort: p, service: service})
	}
	return all
}

// portsSince returns the present ports of a stack, and then those that some of its deployments have published or closed, the newest first.
func portsSince(snap *store.Snapshot, deployments []*modelv1.Deployment) (all []knownPort) {
	services := servicesOf(snap, deployments[0].GetStack())
	for _, name := range slices.Sorted(maps.Keys(services)) {
		all = append(all, knownPorts(name, portspec.All(services[name].GetSpec(), targetOf(snap, services[name])))...)
	}
	for _, d := range slices.Backward(deployments) {
		var closed []knownPort // a port can have moved to another service of the deployment
		for _, step := range d.GetSteps() {
			if !isApplied(step.GetStatus()) {
				continue
			}
			for _, p := range portspec.All(step.GetService().GetSpec(), step.GetService().GetTemplate()) {
				all = append(all, knownPort{PublishedPort: p, service: step.GetName(), isOutdated: true})
			}
			closed = append(closed, knownPorts(step.GetName(), step.GetStatus().GetClosedPorts())...)
		}
		all = append(all, closed...)
	}
	return all
}

// closedPorts returns the ports of before that after does not have with the same target.
func closedPorts(before, after []*modelv1.PublishedPort) []*modelv1.PublishedPort {
	targets := map[portspec.Port]uint32{}
	for _, p := range after {
		targets[portspec.Of(p)] = p.GetTarget()
	}
	return slices.DeleteFunc(slices.Clone(before), func(p *modelv1.PublishedPort) bool { return targets[portspec.Of(p)] == p.GetTarget() })
}

// keepClients narrows the ports of s to the clients that they had last. It removes a port that another command than a deployment has
// closed, because the history does not know the last clients of that port.
func (o *order) keepClients(known []knownPort, s *modelv1.StackService) {
	var closed []*modelv1.PublishedPort
	staysClosed := func(p *modelv1.PublishedPort) bool {
		k := firstEntrance(nameOf(s), p, known)
		if k.isOutdated {
			closed = append(closed, p)
		}
		return k.isOutdated
	}
	s.Spec.Ports, s.Template.HostPorts = slices.DeleteFunc(s.Spec.Ports, staysClosed), slices.DeleteFunc(s.Template.HostPorts, staysClosed)
	if len(closed) > 0 {
		o.warn("service %s: the rollback does not publish %s again, which was closed outside of a deployment; to publish: ctl service update --publish-add PORT %[1]s",
			nameOf(s), portspec.List(closed))
	}
	if narrowed := narrow(nameOf(s), portspec.All(s.GetSpec(), s.GetTemplate()), known); len(narrowed) > 0 {
		o.warn("service %s: %s, because a rollback does not widen a limit", nameOf(s), portspec.DescribeLimits(narrowed))
	}
}

// narrow gives each port of a service the clients of the first known port with its entrance, unless it has fewer. It returns these ports.
func narrow(service string, ports []*modelv1.PublishedPort, known []knownPort) (narrowed []*modelv1.PublishedPort) {
	for _, p := range ports {
		k := firstEntrance(service, p, known).PublishedPort
		if portspec.IsLimited(k) && portspec.Closes([]*modelv1.PublishedPort{{From: p.GetFrom()}}, []*modelv1.PublishedPort{{From: k.GetFrom()}}) {
			p.From, narrowed = slices.Clone(k.GetFrom()), append(narrowed, p)
		}
	}
	return narrowed
}

// firstEntrance returns the first known port that leads to the same port of the service's containers as p, or has its published port.
func firstEntrance(service string, p *modelv1.PublishedPort, known []knownPort) knownPort {
	for _, k := range known {
		sameTarget, samePublished := k.service == service && k.GetTarget() == p.GetTarget(), p.GetPublished() != 0 && k.GetPublished() == p.GetPublished()
		if portspec.Of(k.PublishedPort).UDP == portspec.Of(p).UDP && (sameTarget || samePublished) {
			return k
		}
	}
	return knownPort{}
}

// withoutClients returns s without the limits of its ports, which a rollback does not restore.
func withoutClients(s *modelv1.StackService) *modelv1.StackService {
	if len(s.GetSpec().GetPorts())+len(s.GetTemplate().GetHostPorts()) == 0 {
		return s
	}
	s = proto.CloneOf(s)
	for _, p := range portspec.All(s.GetSpec(), s.GetTemplate()) {
		p.From = nil
	}
	return s
}
